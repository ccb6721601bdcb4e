/**
 * Closes the clients of a default install in four ways, two at a time. `cluster faults` and the webhook must name each fault,
 * and both must report its end after the repair.
 *
 *   node-3 and node-4 run a bridged job, and node-2 and node-5 are empty.
 */
import { eventually } from "../../harness/cluster.js";
import { MINUTES } from "../../harness/operated-lab.js";
import { noteTime, PortsLab, whyNoPortsLab } from "../../harness/ports-lab.js";
import { note } from "../../harness/routed-lab.js";
import { scenario } from "../../harness/scenario.js";

const TIMEOUT_MS = 600_000;
const PROMISED_S = 180;
/** By then, the callers have confirmed each failure again. */
const AFTER_UPDATE_S = 120;
const [LOOPBACK, NO_FORWARDING, NO_NAT, FIREWALLED] = [1, 2, 3, 4];
const BRIDGED = "cart-routed";
const TEXTS = {
  firewall: "Other nodes cannot reach the dynamic ports of NODE.",
  address: "Nomad gives the workloads of NODE a wrong address.",
  forwarding: "Other nodes cannot reach the containers of NODE.",
};
type Cause = keyof typeof TEXTS;

const { step, independentCase } = scenario(whyNoPortsLab, TIMEOUT_MS);
let lab: PortsLab;

beforeAll(async () => {
  if (whyNoPortsLab !== null) return;
  lab = await PortsLab.inZones(["a", "a", "a", "a", "a"]);
  await lab.start();
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

let reading: { atMs: number; faults: ReturnType<PortsLab["portFaults"]> } | undefined;

/** Two faults are awaited at once, so they share each command's result. */
async function ongoingOn(node: string) {
  if (reading === undefined || Date.now() - reading.atMs > 4_000)
    reading = { atMs: Date.now(), faults: lab.portFaults() };
  return (await reading.faults).filter(({ nodes, untilMs }) => !untilMs && nodes.includes(node));
}

async function expectNamed(title: string, node: string, level: string, cause: Cause): Promise<void> {
  const sinceMs = Date.now();
  await eventually(async () => {
    expect(await ongoingOn(node)).toMatchObject([{ nodes: [node], level, ports: { cause } }]);
  }, MINUTES);
  expect(noteTime(`${title}: named`, sinceMs)).toBeLessThan(PROMISED_S);
}

async function expectCleared(title: string, node: string): Promise<void> {
  const sinceMs = Date.now();
  await eventually(async () => expect(await ongoingOn(node)).toEqual([]), MINUTES);
  expect(noteTime(`${title}: cleared`, sinceMs)).toBeLessThan(PROMISED_S);
}

const messagesAbout = (node: string) => lab.webhook.messages().filter(({ finding }) => finding?.nodes.includes(node));

async function expectMessage(title: string, node: string, cause: Cause, sinceMs: number): Promise<void> {
  const { atMs } = await eventually(() => {
    const message = messagesAbout(node).find((one) => one.status === "firing" && one.atMs > sinceMs);
    expect(message).toMatchObject({
      finding: { kind: "workload-ports" },
      text: expect.stringContaining(TEXTS[cause].replace("NODE", node)),
    });
    return message as { atMs: number };
  }, MINUTES);
  expect(noteTime(`${title}: sent`, sinceMs, atMs)).toBeLessThan(PROMISED_S);
}

step("after the install, the peers reach each client and each container", async () => {
  await lab.runPortsJob({ name: BRIDGED, on: [NO_FORWARDING, NO_NAT], mode: "bridge" });
  await lab.installWithWebhook();
  await lab.expectAccess({
    "node-2": "open not-offered",
    "node-3": "open open",
    "node-4": "open open",
    "node-5": "open not-offered",
  });
  note(await lab.statusLine());
  expect(await lab.portFaults()).toEqual([]);
});

step("closed ports on an empty client, and a client that does not forward, are named", async () => {
  const firewall = async () => {
    await lab.closePorts(FIREWALLED);
    await expectNamed("closed ports", "node-5", "degraded", "firewall");
    expect(messagesAbout("node-5")).toEqual([]);
    const sinceMs = Date.now();
    await lab.runPortsJob({ name: "late", on: [FIREWALLED], mode: "host" });
    await expectMessage("closed ports with a workload", "node-5", "firewall", sinceMs);
  };
  const forwarding = async () => {
    const sinceMs = Date.now();
    await lab.setForwarding(NO_FORWARDING, false);
    await expectNamed("ip_forward=0", "node-3", "bad", "forwarding");
    await expectMessage("ip_forward=0", "node-3", "forwarding", sinceMs);
    expect(await lab.run("hypercore cluster metrics --consul 2>&1")).toContain(
      TEXTS.forwarding.replace("NODE", "node-3"),
    );
    expect(await lab.servingNodes(BRIDGED)).toEqual(["node-3", "node-4"]);
    expect(await lab.answeringNodes(BRIDGED)).toEqual(["node-4"]);
  };
  await Promise.all([firewall(), forwarding()]);
});

step("both faults outlast an update, which restarts all their callers", async () => {
  await lab.install("--set log-level=debug");
  await lab.expectFor(AFTER_UPDATE_S, async () => {
    for (const node of ["node-3", "node-5"])
      expect(await ongoingOn(node)).toMatchObject([{ nodes: [node], occurrences: 1 }]);
  });
});

step("both faults are cleared after their repair", async () => {
  await Promise.all([lab.stopJob("late"), lab.openPorts(FIREWALLED), lab.setForwarding(NO_FORWARDING, true)]);
  await Promise.all([expectCleared("closed ports", "node-5"), expectCleared("ip_forward=0", "node-3")]);
});

step("a loopback address and a flushed NAT table are named and cleared", async () => {
  const loopback = async () => {
    await lab.reconfigure(LOOPBACK, { network_interface: "lo" });
    await expectNamed("loopback address", "node-2", "degraded", "address");
    const sinceMs = Date.now();
    await lab.runPortsJob({ name: "misplaced", on: [LOOPBACK], mode: "host" });
    await expectMessage("loopback address with a workload", "node-2", "address", sinceMs);
    await lab.stopJob("misplaced");
    await lab.reconfigure(LOOPBACK, { network_interface: "eth0" });
    await expectCleared("loopback address", "node-2");
  };
  const nat = async () => {
    const sinceMs = Date.now();
    await lab.space(NO_NAT).exec("iptables", "-t", "nat", "-F");
    await expectNamed("flushed NAT table", "node-4", "bad", "forwarding");
    await expectMessage("flushed NAT table", "node-4", "forwarding", sinceMs);
    const broken = (await lab.running(BRIDGED)).find(({ NodeName }) => NodeName === "node-4");
    await lab.run(`nomad alloc stop -detach ${broken?.ID}`);
    await expectCleared("flushed NAT table", "node-4");
  };
  await Promise.all([loopback(), nat()]);
  expect(await lab.answeringNodes(BRIDGED)).toEqual(["node-3", "node-4"]);
});

independentCase("the webhook gets one message about each fault, and one about its end", async () => {
  for (const node of ["node-2", "node-3", "node-4", "node-5"])
    await eventually(
      () => expect(messagesAbout(node).map(({ status }) => status)).toEqual(["firing", "resolved"]),
      MINUTES,
    );
  note(lab.messages().join("\n"));
  await lab.expectStatus(/^good/);
});

independentCase("no client has become ineligible, and only the repair has replaced an allocation", async () => {
  const clients = await lab.readNomad<Record<string, string>[]>("/v1/nodes");
  const ineligible = clients.filter(({ SchedulingEligibility }) => SchedulingEligibility !== "eligible");
  expect(ineligible.map(({ Name }) => Name)).toEqual(["node-1"]);
  expect(await lab.allocationsOf(BRIDGED)).toHaveLength(3);
});
