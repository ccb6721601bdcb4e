import { OnDemandWatch } from "../../../../../src/sidecar/watch/cluster/on-demand-watch.js";
import { WatcherLoop } from "../../../../../src/sidecar/watch/cluster/watcher-loop.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

describe("WatcherLoop", () => {
  test("watches and resyncs only between a demand and the idle timeout, and then forgets the cluster", async () => {
    const time = new VirtualTime(0);
    const stopping = new AbortController();
    const demand = new OnDemandWatch(time);
    const calls: string[] = [];
    const loop = new WatcherLoop({
      demand,
      watcher: {
        run: (signal) => (calls.push("run"), time.sleep(3_600_000, signal)),
        forget: () => void calls.push("forget"),
        resync: () => Promise.reject(new Error("resync failed")),
      },
      untilJoined: (signal) => time.sleep(1_000, signal),
      onResyncError: (error) => void calls.push((error as Error).message),
      signal: stopping.signal,
    });
    const running = loop.run(stopping.signal);
    loop.resync();
    demand.keepAlive();
    await time.pass(999);
    expect(calls).toEqual([]);
    await time.pass(1);
    loop.resync();
    expect(loop.isWatching).toBe(true);
    await time.pass(300_000);
    expect([calls, loop.isWatching]).toEqual([["run", "resync failed", "forget"], false]);
    stopping.abort();
    await running;
  });
});
