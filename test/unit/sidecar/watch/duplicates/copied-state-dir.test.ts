/**
 * A state directory that came with a machine image must be detected, but a renamed node must not be taken for a copy.
 */
import { rotationKey, stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import { parseDigests, digestKey } from "../../../../../src/beacon/records/record-digest.js";
import { type Rotation, rotationDocument } from "../../../../../src/beacon/records/rotation.js";
import type { Identity } from "../../../../../src/sidecar/disk/identity.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { CopiedStateDirCheck } from "../../../../../src/sidecar/watch/duplicates/copied-state-dir.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { rotation } from "../../../../harness/rotations.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const { signal } = new AbortController();
const HERE = "11111111-0000-4000-8000-000000000001";
const THERE = "22222222-0000-4000-8000-000000000002";

/** Runs the check as node-2, which has the key of seed 1. */
async function findOriginal(
  other: { node?: string; nodeId?: string; by?: number; issuedAtMs?: number; rotated?: Rotation },
  { isAlive = true, created = false } = {},
) {
  const kv = new KvStore();
  const { node = "node-1", by = 1, issuedAtMs = NOW_MS - 1_000, nodeId = THERE } = other;
  const state = verifiedState({ node, nodeId, issuedAtMs }, identity(by));
  await kv.kvPut(stateKey(node), stateDocument(state));
  if (other.rotated) await kv.kvPut(rotationKey(other.rotated), JSON.stringify(rotationDocument(other.rotated)));
  const problems = new OwnProblems();
  const own = { node: "node-2", datacenter: "dc1" };
  const folder = new CopiedStateDirCheck({
    consul: kv,
    clock: manualClock(NOW_MS),
    self: {
      nodeRef: own,
      problems,
      node: { ...own, nodeId: HERE, address: "" },
      identity: {
        ...identity(1),
        beaconId: Buffer.from(identity(1).publicKey).toString("hex", 0, 8),
        created,
      } as Identity,
    },
    peerRecords: { list: async () => {}, nodes: parseDigests([digestKey(state)]), isAlive: () => isAlive },
  });
  const found = (await folder.findOriginal(signal))?.record.node;
  expect(problems.has("copied")).toBe(found !== undefined);
  return found;
}

describe("CopiedStateDirCheck", () => {
  test("finds another live node with this key", async () => {
    expect(await findOriginal({})).toBe("node-1");
  });

  test("finds a node that has rotated away from this key since the image was made", async () => {
    expect(await findOriginal({ node: "n1", by: 2, rotated: rotation(1, 2, 13) })).toBe("n1");
  });

  test.each([
    ["a host that has rotated another key", { node: "n1", by: 3, rotated: rotation(2, 3, 13) }, {}],
    ["this host under its former name", { nodeId: HERE }, {}],
    ["a host that is gone", {}, { isAlive: false }],
    ["a host whose record has expired", { issuedAtMs: NOW_MS - 400_000 }, {}],
    ["a host with a key of its own", { by: 2 }, {}],
    ["this node", { node: "node-2" }, {}],
    ["any host, if the key is new", {}, { created: true }],
  ] as const)("does not take %s for the original", async (_, other, more) => {
    expect(await findOriginal(other, more)).toBeUndefined();
  });

  test.each([
    ["no-leader", 2],
    ["permission", 1],
  ] as const)("after the error %s, makes %d of two attempts", async (code, expected) => {
    let attempts = 0;
    const list = async () => {
      attempts += 1;
      throw new ConsulError(code, "kv.keys", code);
    };
    const check = new CopiedStateDirCheck({
      consul: new KvStore(),
      clock: manualClock(NOW_MS),
      self: {
        nodeRef: { node: "n1", datacenter: "dc1" },
        node: undefined,
        problems: new OwnProblems(),
        identity: { created: false } as Identity,
      },
      peerRecords: { list, nodes: undefined, isAlive: () => true },
    });
    expect([await check.findOriginal(signal), await check.findOriginal(signal)]).toEqual([undefined, undefined]);
    expect(attempts).toBe(expected);
  });
});
