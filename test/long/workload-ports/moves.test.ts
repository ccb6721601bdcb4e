/**
 * Rebalances two jobs and lets a third follow a failover, under requests through Traefik, beside two closed clients. No
 * instance may land on a client that is closed to it.
 *
 *   zone a: node-2, where all jobs begin
 *   zone b: node-3 (open), node-4 (does not forward to its containers), node-5 (has always had closed ports)
 */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../harness/cluster.js";
import { MINUTES } from "../../harness/operated-lab.js";
import { PortsLab, whyNoPortsLab } from "../../harness/ports-lab.js";
import { ranksByHost, storedLedger } from "../../harness/readers.js";
import { note, ROUTES_SETTLE_MS } from "../../harness/routed-lab.js";
import { scenario } from "../../harness/scenario.js";
import { FOLLOW_ANYWHERE } from "../../harness/zoned-lab.js";

const TIMEOUT_MS = 600_000;
const POLICY = "near-orders";
const [NO_FORWARDING, FIREWALLED] = [3, 4];
const [PLAIN, BRIDGED, FOLLOWING] = ["shop-routed", "cart-routed", "orders-api-routed"];
const JOBS = [PLAIN, BRIDGED, FOLLOWING];
const BY_NODE = 'spread { attribute = "${node.unique.id}" }';
const WAIT_S = 20;
/** A sidecar notices within this time that a container has left. */
const ROUND_MS = 10_000;
const WORSE = [2, 3, 4];

const { step, safetyCheck } = scenario(whyNoPortsLab, TIMEOUT_MS);
let lab: PortsLab;

beforeAll(async () => {
  if (whyNoPortsLab !== null) return;
  lab = await PortsLab.inZones(["a", "a", "b", "b", "b"]);
  await lab.start();
  await lab.space(2).formZone([lab.space(3), lab.space(4)], 2_000);
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

const setEligible = (flag: "enable" | "disable", ...ids: string[]) =>
  lab.run(...ids.map((id) => `nomad node eligibility -${flag} ${id}`));
const expectRanks = (ranks: RegExp) => eventually(async () => expect(await lab.ranks(POLICY)).toMatch(ranks), MINUTES);
const everOn = async (job: string) =>
  [...new Set((await lab.allocationsOf(job)).map(({ NodeName }) => NodeName))].sort();

async function expectHeldBy(job: string, nodes: string): Promise<void> {
  const text = await eventually(async () => {
    const output = await lab.run(`hypercore cluster explain ${job} --consul 2>&1 || true`);
    expect(output.replace(/\s+/g, " ")).toContain(`Nomad could choose ${nodes}, whose`);
    return output;
  }, MINUTES);
  note(text);
}

step("three jobs run on one client of a cluster that has two closed ones", async () => {
  await lab.closePorts(FIREWALLED);
  await lab.runPortsJob({ name: "canary", on: [1, NO_FORWARDING], mode: "bridge" });
  await lab.installWithWebhook(`--rebalance default --set nomad-follow-after=${WAIT_S}s`);
  // On a busy machine, a starved sidecar would cost its client the rank.
  await lab.run("hypercore silence add --cluster --kind too-busy --accept");
  await lab.putDatabase("orders", "a");
  await lab.run("hypercore cluster pause --for 1h", `hypercore policy put ${POLICY} --near orders`);
  await lab.expectAccess({ "node-4": "open open", "node-5": "closed not-offered" });
  await lab.setForwarding(NO_FORWARDING, false);

  await setEligible("disable", "$ID3", "$ID4", "$ID5");
  const blocks = await lab.run(`hypercore policy render ${POLICY} --no-spread`);
  await Promise.all([
    lab.runPortsJob({ name: PLAIN, on: 3, mode: "host", group: BY_NODE }),
    lab.runPortsJob({ name: BRIDGED, on: 3, mode: "bridge", group: BY_NODE }),
    lab.runPortsJob({ name: FOLLOWING, on: 2, mode: "host", job: `${blocks}\n${FOLLOW_ANYWHERE}` }),
  ]);
  await setEligible("enable", "$ID3", "$ID4", "$ID5");
  await eventually(
    async () => expect((await lab.portFaults()).flatMap(({ nodes }) => nodes)).toContain("node-4"),
    MINUTES,
  );
  await lab.startCalls(JOBS.map((name) => ({ name })));
});

step("a client whose containers failed stays closed without them, and after a restart of its sidecar", async () => {
  await lab.stopJob("canary");
  await sleep(ROUND_MS);
  const sidecar = (await lab.running()).find(({ NodeName }) => NodeName === "node-4");
  await lab.run(`nomad alloc restart ${sidecar?.ID}`);
  await expectRanks(ranksByHost("any", 1, WORSE, WORSE, WORSE));
  await lab.expectAccess({ "node-4": "open closed" });
  await lab.run("hypercore cluster resume");
  await expectHeldBy(BRIDGED, "node-4 and node-5");
  await expectHeldBy(PLAIN, "node-5");
});

step("neither rebalancing nor a failover moves anything while Nomad could choose a closed client", async () => {
  await lab.putDatabase("orders", "b");
  await expectRanks(ranksByHost("any", WORSE, 1, 1, 1));
  await expectHeldBy(FOLLOWING, "node-5");
  await lab.expectFor(3 * WAIT_S, async () => {
    for (const job of JOBS) expect(await everOn(job)).toEqual(["node-2"]);
  });
  await lab.expectAccess({ "node-4": "open closed" });
});

step("an ineligible client holds nothing back, and closed containers hold only the bridged job", async () => {
  await setEligible("disable", "$ID5");
  await eventually(async () => {
    expect(await lab.servingNodes(PLAIN)).toEqual(["node-2", "node-3", "node-4"]);
    expect((await lab.servingNodes(FOLLOWING)).join()).toMatch(/^node-[34],node-[34]$/);
  }, MINUTES);
  await expectHeldBy(BRIDGED, "node-4");
  expect(await everOn(BRIDGED)).toEqual(["node-2"]);
});

step("an accepted silence lifts the hold, and a reached container opens the client", async () => {
  await lab.setForwarding(NO_FORWARDING, true);
  await lab.run("hypercore silence add node-4 --kind workload-ports --accept");
  await eventually(
    async () => expect(await lab.answeringNodes(BRIDGED)).toEqual(["node-2", "node-3", "node-4"]),
    MINUTES,
  );
  await lab.expectAccess({ "node-3": "open open", "node-4": "open open" });
  await sleep(ROUTES_SETTLE_MS);
});

safetyCheck("no instance was ever on the firewalled client, and no request has failed", async () => {
  const { actions } = await storedLedger(lab.node(0).consul);
  note(actions.map(({ atMs, reason }) => `${new Date(atMs).toISOString().slice(11, 19)} ${reason}`).join("\n"));
  for (const job of JOBS) expect(await everOn(job)).not.toContain("node-5");
  note(`${lab.calls().length} requests`);
  expect(lab.calls().slice(-100)).toEqual(expect.arrayContaining(JOBS.map((name) => `${name} ok`)));
  expect(lab.failuresSince(0)).toEqual([]);
});
