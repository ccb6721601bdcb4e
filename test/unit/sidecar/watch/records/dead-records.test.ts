import {
  NODES_PREFIX,
  pinKey,
  proofRootKey,
  stateDocument,
  stateKey,
} from "../../../../../src/beacon/records/consul-documents.js";
import { digestKey } from "../../../../../src/beacon/records/record-digest.js";
import {
  MAX_NODES_PER_CLEANUP,
  removeDeadRecords,
  removeDeadRecordsIfLeader,
} from "../../../../../src/sidecar/watch/records/dead-records.js";
import { StateStore } from "../../../../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { type AgentSelf, ConsulError } from "../../../../../src/agents/consul/api.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { consulRead } from "../../../../harness/consul-reads.js";

const DAY_MS = 86_400_000;
const catalog = (...nodes: string[]) => ({
  nodes: async () =>
    consulRead(["server", ...nodes].map((node) => ({ node, nodeId: "", address: "", datacenter: "dc1" }))),
});

/** Stores the records of a node whose state expired `days` ago. */
async function storeExpiredNode(kv: KvStore, node: string, days: number): Promise<void> {
  const state = verifiedState({ node, issuedAtMs: NOW_MS - days * DAY_MS - 300_000 }, identity(1));
  await kv.kvPut(stateKey(node), stateDocument(state));
  await kv.kvPut(digestKey(state), "");
  await kv.kvPut(proofRootKey(node), "{}");
  await kv.kvPut(pinKey("dc1", node), "the key");
}
const remove = (kv: KvStore, there: string[], dryRun = false) =>
  removeDeadRecords(Object.assign(kv, catalog(...there)), { datacenter: "dc1", nowMs: NOW_MS, dryRun });

describe("removeDeadRecords", () => {
  test("deletes a node that is not in the catalog and expired over a week ago, but keeps its pin", async () => {
    const kv = new KvStore();
    await storeExpiredNode(kv, "dead", 7.001);
    await storeExpiredNode(kv, "away", 6.999);
    await storeExpiredNode(kv, "silent", 300); // This node is still in the catalog.
    await kv.kvPut(stateKey("unsigned"), "{}");
    expect(await remove(kv, ["silent"], true)).toEqual(["dead"]);
    const before = [...kv.entries.keys()];
    expect(await remove(kv, ["silent"])).toEqual(["dead"]);
    expect([...kv.entries.keys()]).toEqual(before.filter((key) => !key.startsWith(`${NODES_PREFIX}dead/`)));
    expect(kv.entries.has(pinKey("dc1", "dead"))).toBe(true);
  });

  test("deletes at most a hundred nodes per call", async () => {
    const kv = new KvStore();
    for (let i = 0; i < MAX_NODES_PER_CLEANUP + 3; i += 1) await storeExpiredNode(kv, `dead-${String(i)}`, 8);
    expect((await remove(kv, [])).length).toBe(100);
    expect((await remove(kv, [])).length).toBe(3);
  });
});

describe("StateStore with dead nodes in KV", () => {
  test.each([1, 40])("reads the states of the live nodes beside %d dead ones", async (dead) => {
    const kv = new KvStore();
    const there = Array.from({ length: 12 }, (_, i) => `node-${String(i)}`);
    for (const node of there) await kv.kvPut(stateKey(node), stateDocument(verifiedState({ node })));
    for (let i = 0; i < dead; i += 1) await storeExpiredNode(kv, `dead-${String(i)}`, 8);
    const refused: string[] = [];
    const reader = new StateStore(kv, { nowMs: () => NOW_MS } as never, { onRejected: (node) => refused.push(node) });
    await reader.read("dc1", { only: new Set(there) });
    expect(there.filter((node) => reader.get(node)?.ok)).toEqual(there);
    expect(Array.from({ length: dead }, (_, i) => reader.get(`dead-${String(i)}`) ?? []).flat()).toEqual([]);
    expect(refused).toEqual([]);
    // With many dead nodes, each live node is read on its own, so the dead ones are never transferred.
    expect(kv.lists).toBe(dead > 1 ? there.length : 1);
  });
});

describe("removeDeadRecordsIfLeader", () => {
  test.each([
    ["deletes", "is the leader", {}],
    ["keeps", "is not the leader", { isLeading: false }],
    ["keeps", "has a wrong clock", { clockOffset: "9 s ahead of" }],
    ["keeps", "runs with ACLs", { hasAcls: true }],
    ["keeps", "cannot reach Consul", { isDown: true }],
  ])("%s a dead node's records if the sidecar %s", async (verb, _, given) => {
    const { isLeading, clockOffset, hasAcls, isDown } = {
      isLeading: true,
      clockOffset: undefined,
      hasAcls: false,
      isDown: false,
      ...given,
    };
    const kv = new KvStore();
    await storeExpiredNode(kv, "dead", 8);
    const problems = new OwnProblems();
    problems.set("clock", clockOffset);
    const self = async () => {
      if (isDown) throw new ConsulError("unreachable", "agent.self", "connection refused");
      return { hasAcls } as AgentSelf;
    };
    const logged: object[] = [];
    await removeDeadRecordsIfLeader(
      {
        consul: Object.assign(kv, catalog(), { self }),
        clock: manualClock(NOW_MS),
        self: { nodeRef: { node: "n1", datacenter: "dc1" }, problems },
        leader: { isLeading },
        logger: { info: (fields) => logged.push(fields), debug: () => {} },
      },
      new AbortController().signal,
    );
    expect([kv.entries.has(stateKey("dead")), logged]).toEqual(
      verb === "keeps" ? [true, []] : [false, [{ nodes: ["dead"] }]],
    );
  });
});
