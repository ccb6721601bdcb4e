import { setImmediate as nextTurn } from "node:timers/promises";
import { OnDemandWatch } from "../../../../../src/sidecar/watch/cluster/on-demand-watch.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

describe("OnDemandWatch", () => {
  test("starts the watch on demand, keeps it running, and stops it after the idle timeout", async () => {
    const time = new VirtualTime(0);
    const audience = new OnDemandWatch(time);
    const ending = new AbortController();
    const log: string[] = [];
    const attend = async (signal: AbortSignal): Promise<void> => {
      log.push(`begins ${String(time.monoMs())}`);
      await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
      log.push(`ends ${String(time.monoMs())}`);
    };
    const serving = Promise.all([audience.serve(attend, ending.signal), audience.serve(attend, ending.signal)]);
    await time.pass(1_000);
    expect(log).toEqual([]);
    audience.keepAlive();
    await time.pass(200_000);
    audience.keepAlive();
    await time.pass(200_000);
    expect(log).toEqual(["begins 1000", "begins 1000"]);
    await time.pass(100_000);
    await nextTurn();
    expect(log.slice(2)).toEqual(["ends 501000", "ends 501000"]);
    audience.keepAlive();
    await nextTurn();
    expect(log).toHaveLength(6);
    ending.abort();
    await time.pass(300_000);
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
