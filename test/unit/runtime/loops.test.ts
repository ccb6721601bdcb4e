/** Tests the timing of loops, the indexes of blocking queries, and how a group of loops stops. */
import { getEventListeners } from "node:events";
import { Backoff } from "../../../src/runtime/limits/backoff.js";
import { systemClock } from "../../../src/runtime/clock.js";
import {
  every,
  watchBlocking,
  type BlockingQueryOptions,
  type LoopError,
  onTick,
  runAll,
} from "../../../src/runtime/loops.js";
import { VirtualTime } from "../../harness/virtual-time.js";
import { silentLogger } from "../../harness/loggers.js";

const untilAborted = (signal: AbortSignal) =>
  new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));

describe("runAll", () => {
  test.each<[string, () => Promise<void>]>([
    ["rejects", async () => Promise.reject(new Error("no disk"))],
    [
      "throws",
      () => {
        throw new Error("no disk");
      },
    ],
  ])("stops the other loops if one %s, and rejects with its name after they have ended", async (_, fail) => {
    const ended: string[] = [];
    const slowToStop = async (signal: AbortSignal) => {
      await untilAborted(signal);
      await new Promise((resolve) => setTimeout(resolve, 20)); // This simulates the loop's cleanup.
      ended.push("publisher");
    };
    const running = runAll(
      { publisher: slowToStop, store: fail, absent: undefined },
      new AbortController().signal,
      silentLogger,
    );
    const error = (await running.catch((reason: unknown) => reason)) as LoopError;
    expect(error).toMatchObject({ name: "LoopError", message: "store failed: no disk", cause: { message: "no disk" } });
    expect(ended).toEqual(["publisher"]);
  });

  test("lets one loop finish early, and resolves when the signal stops the others", async () => {
    const stop = new AbortController();
    const running = runAll({ price: async () => {}, publisher: untilAborted }, stop.signal, silentLogger);
    setTimeout(() => stop.abort(), 20);
    expect(await running).toBeUndefined();
  });
});

describe("systemClock.sleep", () => {
  test("resolves when its signal aborts, and leaves no listener on the signal", async () => {
    const stop = new AbortController();
    await systemClock.sleep(1, stop.signal);
    expect(getEventListeners(stop.signal, "abort")).toEqual([]);
    const sleeping = systemClock.sleep(3_600_000, stop.signal);
    stop.abort();
    await Promise.all([sleeping, systemClock.sleep(3_600_000, stop.signal)]);
    expect(getEventListeners(stop.signal, "abort")).toEqual([]);
  });
});

describe("onTick", () => {
  /** Returns the start times of the runs in the first half second. Each timer fires `earlyMs` too early. */
  async function runLoop(startMs: number, taskMs: number, earlyMs = 0): Promise<number[]> {
    const [time, stop] = [new VirtualTime(0), new AbortController()];
    await time.pass(startMs);
    const clock = { monoMs: () => time.monoMs(), sleep: (ms: number) => time.sleep(ms - earlyMs, stop.signal) };
    const startsMs: number[] = [];
    const running = onTick(clock, 100, () => {
      startsMs.push(time.monoMs());
      return time.sleep(taskMs, stop.signal);
    })(stop.signal);
    await time.pass(490 - startMs);
    stop.abort();
    await running;
    return startsMs;
  }

  test("runs on the same ticks, regardless of when the loop started and how long the task takes", async () => {
    expect(await runLoop(7, 10)).toEqual([7, 100, 200, 300, 400]);
    expect(await runLoop(133, 40)).toEqual([133, 200, 300, 400]);
  });

  test("skips ticks that pass while the task runs", async () => {
    expect(await runLoop(0, 130)).toEqual([0, 200, 400]);
  });

  test("runs only once per tick if a timer fires early", async () => {
    expect(await runLoop(0, 0, 1)).toEqual([0, 99, 199, 299, 399]);
  });
});

describe("every", () => {
  /** Runs a 10 ms task that throws when `fails` says so. Returns the start times and what `onResult` received. */
  async function runLoop(fails: (run: number) => boolean, options: { backoff?: Backoff } = {}) {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const startsMs: number[] = [];
    const results: unknown[] = [];
    const task = async () => {
      startsMs.push(clock.monoMs());
      await clock.sleep(10);
      if (fails(startsMs.length)) throw new Error("no disk");
    };
    const ended = (error: unknown) => void results.push(error instanceof Error ? error.message : error);
    const running = every(clock, 100, task, { onResult: ended, ...options })(stop.signal);
    await clock.pass(1_000);
    stop.abort();
    await running;
    return { beganMs: startsMs, said: results };
  }

  test("pauses after each run, including a failed one", async () => {
    const { beganMs: startsMs, said: results } = await runLoop((run) => run === 2);
    expect(startsMs.slice(0, 4)).toEqual([0, 110, 220, 330]);
    expect(results.slice(0, 3)).toEqual([undefined, "no disk", undefined]);
  });

  test("backs off after consecutive failures, but never pauses less than after a success", async () => {
    const backoff = new Backoff(() => 1, { initialMs: 60, maxMs: 240 });
    expect((await runLoop((run) => run < 4, { backoff })).beganMs.slice(0, 5)).toEqual([0, 110, 240, 490, 600]);
  });

  test("rejects with the first error if there is no onResult, but not once it is stopped", async () => {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const fail = () => Promise.reject(new Error("no disk"));
    await expect(every(clock, 100, fail)(stop.signal)).rejects.toThrow("no disk");
    const failing = every(clock, 100, () => {
      stop.abort();
      return fail();
    });
    expect(await failing(stop.signal)).toBeUndefined();
    expect(await every(clock, 100, fail)(stop.signal)).toBeUndefined();
  });
});

describe("watchBlocking", () => {
  test("blocks on the index of the last response, and queries without an index after a failure", async () => {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const queries: [atMs: number, index: string | undefined, waitMs: number | undefined][] = [];
    const received: string[] = [];
    // The index goes back from 9 to 3, as after a restore. A query cannot block on the index "0".
    const indexes = ["7", "18446744073709551615", undefined, "9", "3", "0", "4"];
    const query = async ({ index, waitMs }: BlockingQueryOptions) => {
      queries.push([clock.monoMs(), index, waitMs]);
      if (index !== undefined) await clock.sleep(700);
      const nextIndex = indexes.shift();
      if (nextIndex === undefined) throw new Error("no leader");
      return { index: nextIndex };
    };
    const onResponse = ({ index }: { index: string }) => void received.push(index);
    const running = watchBlocking(clock, () => 1_000, query, onResponse, { onResult: () => {} })(stop.signal);
    await clock.pass(6_500);
    stop.abort();
    await running;
    expect(queries).toEqual([
      [0, undefined, undefined],
      [1_000, "7", 60_000],
      [2_000, "18446744073709551615", 60_000],
      [3_000, undefined, undefined],
      [4_000, "9", 60_000],
      [5_000, "3", 60_000],
      [6_000, undefined, undefined],
    ]);
    expect(received).toEqual(["7", "18446744073709551615", "9", "3", "0", "4"]);
  });

  test("queries again at once after a long wait, and without an index if the callback throws", async () => {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const queries: [atMs: number, index: string | undefined][] = [];
    const query = async ({ index }: BlockingQueryOptions) => {
      queries.push([clock.monoMs(), index]);
      if (index !== undefined) await clock.sleep(5_000);
      return { index: "5" };
    };
    const onResponse = () => {
      if (queries.length === 2) throw new Error("no disk");
    };
    const running = watchBlocking(clock, () => 1_000, query, onResponse, { onResult: () => {} })(stop.signal);
    await clock.pass(6_500);
    stop.abort();
    await clock.pass(5_000);
    await running;
    expect(queries).toEqual([
      [0, undefined],
      [1_000, "5"],
      [6_000, undefined],
    ]);
  });
});

describe("onTick: changing period", () => {
  test("asks for the period again after each run", async () => {
    const [time, stop] = [new VirtualTime(0), new AbortController()];
    const startsMs: number[] = [];
    const periodMs = () => (startsMs.length < 3 ? 100 : 500);
    const running = onTick(time, periodMs, async () => void startsMs.push(time.monoMs()))(stop.signal);
    await time.pass(1_100);
    stop.abort();
    await running;
    expect(startsMs).toEqual([0, 100, 200, 500, 1_000]);
  });
});
