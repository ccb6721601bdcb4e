/** Readers must always find a complete state with all its batches, even after a crash between two writes. */
import { workloadBatchesPrefix, workloadBatchKey, stateKey } from "../../../../src/beacon/records/consul-documents.js";
import { type Beacon, type Workload } from "../../../../src/beacon/records/record.js";
import { systemClock } from "../../../../src/runtime/clock.js";
import { ConsulError } from "../../../../src/agents/consul/api.js";
import { StateStore } from "../../../../src/sidecar/watch/records/state-store.js";
import { StateWriter } from "../../../../src/sidecar/publish/state-writer.js";
import { KvStore } from "../../../harness/kv-store.js";
import { beacon, NOW_MS, placedWorkloads, verifiedState } from "../../../harness/records.js";

const NODE: Beacon["node"] = beacon().node;
let sequence = 0;
const stateOf = (workloads: readonly Workload[]) => verifiedState({ sequence: (sequence += 1), workloads });

function createWriter() {
  const store = new KvStore();
  return {
    store,
    writer: new StateWriter(store),
    batches: () => [...store.entries.keys()].filter((key) => key.startsWith(workloadBatchesPrefix(NODE))),
  };
}
/** Reads the state as a newly started peer would. */
async function read(store: KvStore) {
  const states = new StateStore(store, { ...systemClock, nowMs: () => NOW_MS });
  await states.read("dc1");
  const verdict = states.get(NODE);
  if (verdict?.ok === false) throw new Error(`${verdict.reason}: ${verdict.detail}`);
  return verdict?.verified.record.workloads;
}
const keysOf = (state: ReturnType<typeof stateOf>) =>
  (state.record.batches?.hashes ?? []).map((hash) => workloadBatchKey(NODE, hash)).sort();

describe("StateWriter", () => {
  test("writes up to ten workloads as one value, and lists old batches only once", async () => {
    const { store, writer } = createWriter();
    for (const count of [0, 10, 3]) {
      await writer.write(stateOf(placedWorkloads(count)));
      expect(await read(store)).toHaveLength(count);
    }
    expect(store.writes).toEqual(Array.from({ length: 3 }, () => ({ set: [stateKey(NODE)], deleted: [] })));
    expect(store.lists - 3).toBe(1); // Three of the list calls are the reader's.
  });

  test("writes more workloads in one transaction: new batches, the state, then deletions", async () => {
    const { store, writer, batches } = createWriter();
    const first = stateOf(placedWorkloads(23));
    await writer.write(first);
    expect(store.writes.at(-1)).toEqual({
      set: [...(first.record.batches?.hashes ?? []).map((hash) => workloadBatchKey(NODE, hash)), stateKey(NODE)],
      deleted: [],
    });
    // One of the last three workloads stops, so two batches stay the same.
    const second = stateOf(placedWorkloads(22));
    const [, , changed = ""] = second.record.batches?.hashes ?? [];
    await writer.write(second);
    expect(store.writes.at(-1)).toEqual({
      set: [workloadBatchKey(NODE, changed), stateKey(NODE)],
      deleted: [workloadBatchKey(NODE, first.record.batches?.hashes[2] ?? "")],
    });
    expect(batches().sort()).toEqual(keysOf(second));
    expect(await read(store)).toEqual(second.record.workloads);
    // With ten workloads no batch is left, and the writer stops listing them.
    await writer.write(stateOf(placedWorkloads(10)));
    expect(batches()).toEqual([]);
    expect(store.writes).toHaveLength(3);
    const { lists } = store;
    await writer.write(stateOf(placedWorkloads(10)));
    expect(store.lists).toBe(lists);
  });

  test("repairs changed, deleted and extra batches at the next write", async () => {
    const { store, writer, batches } = createWriter();
    await writer.write(stateOf(placedWorkloads(23)));
    const [first = "", second = ""] = batches();
    await store.kvPut(first, "edited");
    await store.kvDelete(second);
    await store.kvPut(`${workloadBatchesPrefix(NODE)}junk`, "junk");
    await expect(read(store)).rejects.toThrow(/^incomplete: /);
    const same = stateOf(placedWorkloads(23));
    await writer.write(same);
    expect(batches().sort()).toEqual(keysOf(same));
    expect(await read(store)).toEqual(same.record.workloads);
  });

  test.each([
    [23, 23],
    [10, 900],
    [900, 11],
    [900, 0],
    [700, 900],
  ])(
    "from %i workloads to %i, readers see all old or all new ones after each Raft write, and a crash is repaired",
    async (from, to) => {
      const before = placedWorkloads(from);
      const after = placedWorkloads(to, 5_000); // The two states have no batch in common.
      const whole = createWriter();
      await whole.writer.write(stateOf(before));
      const already = whole.store.writes.length;
      await whole.writer.write(stateOf(after));
      const steps = whole.store.writes.length - already;
      expect(steps).toBeGreaterThan(from + to > 800 ? 1 : 0);
      expect(whole.store.writes.slice(-steps).flatMap(({ set, deleted }) => [...set, ...deleted])).toHaveLength(
        (from > 10 ? Math.ceil(from / 10) : 0) + (to > 10 ? Math.ceil(to / 10) : 0) + 1,
      );

      for (let crashAt = 1; crashAt <= steps; crashAt += 1) {
        const { store, writer, batches } = createWriter();
        await writer.write(stateOf(before));
        let step = 0;
        store.afterWrite = () => {
          step += 1;
          if (step === crashAt) throw new ConsulError("timeout", "kv.txn", "no answer, though it was written");
        };
        await expect(writer.write(stateOf(after))).rejects.toMatchObject({ code: "timeout" });
        const stands = await read(store);
        expect([before, after]).toContainEqual(stands);
        store.afterWrite = () => {};
        // The same process retries, or a new one does.
        const last = stateOf(placedWorkloads(crashAt % 2 === 0 ? 12 : 5, 7_000));
        await (crashAt % 3 === 0 ? writer : new StateWriter(store)).write(last);
        expect(batches().sort()).toEqual(keysOf(last));
        expect(await read(store)).toEqual(last.record.workloads);
      }
    },
  );

  test("removes the state before its batches, if it has any", async () => {
    const { store, writer } = createWriter();
    await writer.write(stateOf(placedWorkloads(23)));
    await writer.remove(NODE);
    expect([...store.entries]).toEqual([]);
    expect(store.writes.at(-1)?.deleted[0]).toBe(stateKey(NODE));
    await writer.write(stateOf([]));
    await writer.remove(NODE);
    expect(store.writes.at(-1)).toEqual({ set: [], deleted: [stateKey(NODE)] });
    expect([...store.entries]).toEqual([]);
  });

  test("lists the batches again after forget() or a failed write", async () => {
    const { store, writer } = createWriter();
    await writer.write(stateOf([]));
    await store.kvPut(workloadBatchKey(NODE, "0".repeat(64)), "of another process");
    writer.forget();
    await writer.write(stateOf([]));
    expect([...store.entries.keys()]).toEqual([stateKey(NODE)]);
    await store.kvPut(workloadBatchKey(NODE, "0".repeat(64)), "of a write whose answer was lost");
    store.afterWrite = () => {
      throw new ConsulError("no-leader", "kv.put", "no leader");
    };
    await expect(writer.write(stateOf([]))).rejects.toMatchObject({ code: "no-leader" });
    store.afterWrite = () => {};
    await writer.write(stateOf([]));
    expect([...store.entries.keys()]).toEqual([stateKey(NODE)]);
  });

  test("rejects with the write's missing permission if the token may not list", async () => {
    const { store } = createWriter();
    const refused = (operation: string, permission: string) =>
      new ConsulError("permission", operation, `lacks ${permission}`, { permission });
    const consul = {
      kvList: () => Promise.reject(refused("kv.list", "key:list")),
      kvPut: () => Promise.reject(refused("kv.put", `key:write on "${stateKey(NODE)}"`)),
      kvDelete: store.kvDelete,
      kvTxn: store.kvTxn,
    };
    await expect(new StateWriter(consul).write(stateOf([]))).rejects.toMatchObject({
      fields: { permission: `key:write on "${stateKey(NODE)}"` },
    });
  });
});
