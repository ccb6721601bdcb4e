import { setImmediate as nextTurn } from "node:timers/promises";
import { OnDemandWatch } from "../../../../../src/sidecar/watch/cluster/on-demand-watch.js";
import { manualClock } from "../../../../harness/manual-clock.js";

describe("OnDemandWatch", () => {
  test("starts the watch on demand, keeps it running, and stops it after the idle timeout", async () => {
    const sleeping: { atMs: number; wake: () => void }[] = [];
    const clock = {
      ms: 0,
      monoMs: () => clock.ms,
      sleep: (ms: number) => new Promise<void>((wake) => sleeping.push({ atMs: clock.ms + ms, wake })),
    };
    const pass = async (ms: number): Promise<void> => {
      await nextTurn();
      clock.ms += ms;
      for (const due of sleeping.splice(0)) {
        if (due.atMs <= clock.ms) due.wake();
        else sleeping.push(due);
      }
      await nextTurn();
    };
    const audience = new OnDemandWatch(clock);
    const ending = new AbortController();
    const log: string[] = [];
    const attend = async (signal: AbortSignal): Promise<void> => {
      log.push(`begins ${String(clock.ms)}`);
      await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
      log.push(`ends ${String(clock.ms)}`);
    };
    const serving = Promise.all([audience.serve(attend, ending.signal), audience.serve(attend, ending.signal)]);
    await pass(1_000);
    expect(log).toEqual([]);
    audience.keepAlive();
    await pass(200_000);
    audience.keepAlive();
    await pass(200_000);
    expect(log).toEqual(["begins 1000", "begins 1000"]);
    await pass(100_000);
    await nextTurn();
    expect(log.slice(2)).toEqual(["ends 501000", "ends 501000"]);
    audience.keepAlive();
    await nextTurn();
    expect(log).toHaveLength(6);
    ending.abort();
    await pass(300_000);
    await serving;
    expect(log).toHaveLength(8);
  });

  test("never starts the watch without demand, and resolves on abort", async () => {
    const ending = new AbortController();
    let begun = 0;
    const serving = new OnDemandWatch(manualClock()).serve(async () => void (begun += 1), ending.signal);
    await nextTurn();
    ending.abort();
    await serving;
    expect(begun).toBe(0);
  });
});
