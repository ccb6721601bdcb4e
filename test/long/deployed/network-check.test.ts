/**
 * Tests the Consul check "Network" on four nodes with default timings, a Consul with ACLs and TLS, and the shipped ACL
 * policy.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { parseSignedDocument, stateDocument, stateKey } from "../../../src/beacon/records/consul-documents.js";
import { signRecord, STATE, verifyRecord } from "../../../src/beacon/records/envelope.js";
import { faultyPeersKey } from "../../../src/beacon/records/record-digest.js";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { type Identity, readIdentity } from "../../../src/sidecar/disk/identity.js";
import { eventually, SHIPPED_RULES, startTestCluster, stopTestCluster } from "../../harness/cluster.js";
import { securedBy } from "../../harness/consul-security.js";
import { disturb, networkOf } from "../../harness/network-check.js";
import { sidecarCheck, sidecarOf } from "../../harness/observe.js";
import { kvText, putByHand } from "../../harness/tampering.js";

const WITHIN = { timeoutMs: 180_000, everyMs: 1_000 };
const TEST_TIMEOUT_MS = 400_000;

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 4, secured: securedBy(SHIPPED_RULES), packetFaults: true });
  await expectAllPassing();
}, 600_000);
afterAll(() => stopTestCluster(cluster), 60_000);

const node = (number: number): LocalNode => cluster.nodes[number - 1] as LocalNode;
const checkOf = (number: number) => networkOf(node(1).consul, node(number).name);
/** The set collects each node whose check did not pass at some poll, with that status. */
const notPassing = new Set<string>();
beforeEach(() => notPassing.clear());

async function poll() {
  const all = await Promise.all([1, 2, 3, 4].map(checkOf));
  for (const [index, { status }] of all.entries())
    if (status !== "passing") notPassing.add(`node-${index + 1} ${status}`);
  return all;
}
async function pollFor(seconds: number): Promise<void> {
  for (let i = 0; i < seconds; i += 1, await sleep(1_000)) await poll();
}
/** Waits until all checks pass. The state may be degraded, because a sidecar can stall on a busy machine. */
function expectAllPassing(): Promise<void> {
  const good = { status: "passing", state: expect.stringMatching(/good|degraded/) as string };
  return eventually(async () => expect(await poll()).toMatchObject([good, good, good, good]), WITHIN);
}

function expectNoLoss(): Promise<void> {
  return eventually(async () => {
    for (const { output } of await poll()) expect(output).not.toMatch(/loss\./);
  }, WITHIN);
}

// This test comes first. Links that have just been lossy are reported again sooner than the others, so their node would be blamed.
test(
  "Network check: warns on no node if all nodes lose packets",
  async () => {
    const repairs = cluster.nodes.map((each) => disturb(cluster, each, "lossy"));
    await eventually(async () => {
      for (const { state, output } of await poll())
        expect([state, output]).toEqual(["degraded", expect.stringMatching(/^The whole network loses packets\./)]);
    }, WITHIN);
    await pollFor(10);
    for (const repair of repairs) repair();
    await expectNoLoss();
    expect([...notPassing]).toEqual([]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Network check: warns only on a lossy node, and passes again after the repair",
  async () => {
    const repair = disturb(cluster, node(3), "lossy");
    await eventually(async () => expect((await poll())[2]).toMatchObject({ status: "warning", state: "bad" }), WITHIN);
    expect((await checkOf(3)).output).toMatch(/^node-3 loses packets\./);
    repair();
    await expectAllPassing();
    await expectNoLoss();
    expect([...notPassing]).toEqual(["node-3 warning"]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Network check: warns on no node if one node signs false loss on all its links",
  async () => {
    const liar = node(4);
    const identity = readIdentity(sidecarOf(liar).stateFolder) as Identity;
    const open = (sealed: Uint8Array) => {
      const result = verifyRecord(STATE, sealed, { nowMs: Date.now(), datacenter: "dc1", node: liar.name });
      if (!result.ok) throw new Error(result.detail);
      return result.verified;
    };
    const stored = parseSignedDocument(Buffer.from(await kvText(liar.consul, stateKey(liar.name))));
    const { record } = open(stored?.sealed ?? new Uint8Array());
    const faults = [{ what: "loss", sinceMs: record.issuedAtMs - 1_000, lossRatio: 0.5 } as const];
    const links = (record.links ?? []).map((report) => ({ ...report, faults }));
    const lies = open(signRecord(STATE, { ...record, sequence: record.sequence + 1_000, links }, identity));
    // Each node's output shows the link once it has read the false record.
    await eventually(async () => {
      await putByHand(liar.consul, stateKey(liar.name), stateDocument(lies));
      await putByHand(liar.consul, faultyPeersKey(lies.record) ?? "", "");
      for (const { output } of (await poll()).slice(0, 3)) expect(output).toMatch(/^Bad link .*node-4.*50 % loss/);
    }, WITHIN);
    await pollFor(10);
    expect([...notPassing]).toEqual([]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Network check: does not turn critical if its sidecar is killed, or if the agent restarts afterwards",
  async () => {
    const victim = node(2);
    sidecarOf(victim).kill("SIGKILL");
    await eventually(async () => expect(await sidecarCheck(node(1).consul, victim.name)).toBe("critical"), WITHIN);
    await pollFor(15);
    expect([...notPassing]).toEqual([]);
    victim.consul.kill("SIGKILL");
    await eventually(() => !victim.consul.running);
    await victim.consul.start();
    await victim.consul.waitReady();
    expect(await victim.consul.getJson("/v1/agent/checks")).toMatchObject({
      "service:ibrl-beacon": { Status: "critical" },
      "ibrl-network": { Status: "passing" },
    });
  },
  TEST_TIMEOUT_MS,
);
