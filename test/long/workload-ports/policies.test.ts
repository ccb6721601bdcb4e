/**
 * Takes one cluster through firewalls that are meant, and through its daily changes. None may cause a finding or a message.
 * The firewalls only ever open, because a port that closes is a fault.
 *
 *   datacenter a: node-2, node-3 and node-4, beside node-1, whose sidecar is of the last release
 *   datacenter dmz: node-5
 *   datacenter a, but apart: node-6 in a node pool, and node-7 in a node class
 */
import { eventually } from "../../harness/cluster.js";
import { MINUTES } from "../../harness/operated-lab.js";
import { DYNAMIC_PORTS, PortsLab, serveOn, whyNoPortsLab } from "../../harness/ports-lab.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../../harness/released.js";
import { note } from "../../harness/routed-lab.js";
import { scenario } from "../../harness/scenario.js";
import { taskBlock } from "../../harness/zoned-lab.js";

const TIMEOUT_MS = 600_000;
const INNER = [1, 2, 3];
const [ODD, DMZ, IN_POOL, IN_CLASS] = [2, 4, 5, 6];
const CLIENTS = [...INNER, DMZ];
const APART = [IN_POOL, IN_CLASS];
const STATIC_PORT = 8_089;
const PUBLIC_ADDRESS = "10.77.1.3";
/** The other files name each fault sooner than this. */
const QUIET_S = 100;

const whyNot = whyNoPortsLab ?? whyNoRelease(LAST_RELEASE);
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: PortsLab;

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = await PortsLab.inZones(["a", "a", "a", "a", "dmz", "a", "a"], { runsProxies: true });
  lab.clients[IN_POOL] = { ...lab.clients[IN_POOL], node_pool: "payments" };
  lab.clients[IN_CLASS] = { ...lab.clients[IN_CLASS], node_class: "batch" };
  await lab.start();
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

async function expectQuiet(): Promise<void> {
  expect(await lab.portFaults()).toEqual([]);
  expect(lab.portMessages()).toEqual([]);
}

/** Admits only Traefik's node to the dynamic ports, and all nodes to the `open` ones. */
function admitOnlyBalancer(index: number, open: readonly number[] = []): Promise<void> {
  const exceptions = open.map((port) => `tcp dport != ${port}`).join(" ");
  return lab.closePorts(index, `ip saddr != ${lab.space(0).address} tcp dport ${DYNAMIC_PORTS} ${exceptions}`);
}

step("a firewall that admits only a load balancer is quiet, also beside a sidecar of the last release", async () => {
  for (const index of [...CLIENTS, ...APART]) await admitOnlyBalancer(index);
  await lab.runPortsJob({ name: "cart-routed", on: CLIENTS, mode: "bridge" });
  await lab.installWithWebhook();
  const released = await builtRelease(lab.folder, LAST_RELEASE);
  await lab.run(`node ${released}/bin/run.js sidecar --state-dir old-state > old.log 2>&1 &`);
  await eventually(async () => expect(await lab.beacons()).toHaveLength(lab.cluster.nodes.length), MINUTES);
  await lab.expectAccess(Object.fromEntries(CLIENTS.map((index) => [lab.node(index).name, "closed closed"])));
  await lab.expectFor(QUIET_S / 2, expectQuiet);
  expect(await lab.answeringNodes("cart-routed")).toHaveLength(CLIENTS.length);
  note(await lab.statusLine());
});

independentCase("Connect with only its proxies open is quiet", async () => {
  // Neither Debian nor conda-forge has Envoy, so a second server listens in its place.
  const proxy = taskBlock(["/bin/sh", "-c", serveOn("$NOMAD_PORT_connect_proxy_mesh")], { cpu: 30, memory: 64 });
  const service = `connect {\nsidecar_service {}\n${proxy.replace('task "main"', "sidecar_task")}\n}`;
  await lab.runPortsJob({ name: "mesh", on: INNER, mode: "bridge", service });
  const proxies = await lab.node(0).consul.getJson<{ ServicePort: number }[]>("/v1/catalog/connect/mesh");
  expect(proxies).toHaveLength(INNER.length);
  const ports = proxies.map(({ ServicePort }) => ServicePort);
  for (const index of INNER) await admitOnlyBalancer(index, ports);
  await lab.expectFor(QUIET_S, expectQuiet);
});

step("a closed datacenter, pool and class, a closed static port and a closed host_network are quiet", async () => {
  await lab.stopJob("mesh");
  await lab.space(ODD).exec("ip", "address", "add", `${PUBLIC_ADDRESS}/24`, "dev", "eth0");
  await lab.reconfigure(ODD, { host_network: [{ public: [{ cidr: `${PUBLIC_ADDRESS}/32` }] }] });
  for (const index of INNER) await lab.openPorts(index);
  // A client remembers closed containers until one is reached.
  await lab.expectAccess({ "node-2": "open open", "node-3": "open open", "node-4": "open open" });
  await lab.stopJob("cart-routed");
  await lab.closePorts(ODD, `tcp dport ${STATIC_PORT}`);
  await Promise.all([
    lab.runPortsJob({ name: "door", on: [ODD], mode: "bridge", port: `static = ${STATIC_PORT}` }),
    lab.runPortsJob({ name: "public", on: [ODD], mode: "bridge", port: 'host_network = "public"' }),
    lab.runPortsJob({ name: "edge", on: [DMZ], mode: "bridge" }),
    lab.runPortsJob({ name: "inner", on: [1], mode: "bridge" }),
  ]);
  expect([await lab.answeringNodes("door"), await lab.answeringNodes("public")]).toEqual([[], []]);
  await lab.expectAccess({ "node-2": "open open", "node-5": "closed closed" });
  await lab.expectAccess({ "node-6": "closed not-offered", "node-7": "closed not-offered" });
  await lab.expectFor(QUIET_S / 2, expectQuiet);
});

step("containers that stop are quiet", async () => {
  for (let round = 0; round < 2; round++) {
    await lab.runPortsJob({ name: "brief", on: [ODD, 3], mode: "bridge" });
    await lab.expectAccess({ "node-3": "open open", "node-4": "open open" });
    await lab.stopJob("brief");
    await expectQuiet();
  }
});

step("an update, which gives each sidecar a new port, is quiet", async () => {
  const before = await lab.sidecarIds();
  await lab.install("--set log-level=debug");
  expect((await lab.sidecarIds()).filter((id) => before.includes(id))).toEqual([]);
  await lab.expectFor(QUIET_S, expectQuiet);
  await lab.expectAccess({ "node-2": "open open", "node-4": "open not-offered", "node-5": "closed closed" });
  note(await lab.statusLine());
});
