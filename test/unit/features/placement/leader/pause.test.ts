import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import {
  pauseKey,
  PauseReader,
  pauseStatusIn,
  storePause,
} from "../../../../../src/features/placement/leader/pause.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const { signal } = new AbortController();

function fixture() {
  const [consul, clock] = [new KvStore(), manualClock()];
  const reader = new PauseReader({ consul, clock, self: { nodeRef: { node: "node-1", datacenter: "dc2" } } });
  return { consul, clock, reader };
}

describe("PauseReader", () => {
  test("allows no move from the moment of the pause until its end", async () => {
    const { consul, clock, reader } = fixture();
    expect(await reader.allowsMoves(signal)).toBe(true);
    await storePause(consul, "dc2", 60_000);
    expect(await reader.allowsMoves(signal)).toBe(false);
    expect(reader.untilMs).toBe(60_000);
    clock.ms = 60_000;
    expect(reader.untilMs).toBeUndefined();
    expect(await reader.allowsMoves(signal)).toBe(true);
  });

  test("allows no move if Consul does not answer", async () => {
    const { consul, reader } = fixture();
    consul.kvGet = () => Promise.reject(new ConsulError("timeout", "kv.get", "no answer"));
    expect(await reader.allowsMoves(signal)).toBe(false);
  });

  test.each(["", "true", '{"v":1}', '{"v":1,"untilMs":1e99}'])(
    "ignores %j, which would never expire",
    async (value) => {
      const { consul, reader } = fixture();
      await consul.kvPut(pauseKey("dc2"), value);
      expect(await reader.allowsMoves(signal)).toBe(true);
    },
  );
});

describe("pauseStatusIn", () => {
  test.each([
    { leader: "obeys it", lock: { pausedUntilMs: 60_000 }, session: "s", isConfirmed: true },
    { leader: "knows only an earlier pause", lock: { pausedUntilMs: 30_000 }, session: "s", isConfirmed: false },
    { leader: "is of release 0.8", lock: { node: "node-1" }, session: "s", isConfirmed: false },
    { leader: "has gone", lock: { pausedUntilMs: 60_000 }, session: undefined, isConfirmed: false },
  ])("says confirmed: $isConfirmed if the leader $leader", async ({ lock, session, isConfirmed }) => {
    const { consul } = fixture();
    const key = leaderLockKey("dc2");
    consul.entries.set(key, {
      key,
      value: Buffer.from(JSON.stringify(lock)),
      modifyIndex: "1",
      ...(session && { session }),
    });
    await storePause(consul, "dc2", 60_000);
    const documents = await storedRecordsInConsul(consul).eligibility();
    expect(pauseStatusIn(documents, 0)).toEqual({ untilMs: 60_000, isConfirmed });
    expect(pauseStatusIn(documents, 60_000)).toBeUndefined();
  });
});
