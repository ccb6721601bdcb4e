/**
 * When a loop acts again, what it asks an agent for next, and how it ends. Loops run together: one that fails ends the
 * others, and whoever started them hears of it only then.
 */
import { getEventListeners } from "node:events";
import { pino } from "pino";
import { Backoff } from "../../../src/runtime/backoff.js";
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

const silent = pino({ level: "silent" });
const untilAborted = (signal: AbortSignal) =>
  new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve()));

test.each<[string, () => Promise<void>]>([
  ["rejects", async () => Promise.reject(new Error("no disk"))],
  [
    "throws",
    () => {
      throw new Error("no disk");
    },
  ],
])("the first that %s ends the others, and is named once they have ended", async (_, fail) => {
  const ended: string[] = [];
  const lasting = async (signal: AbortSignal) => {
    await untilAborted(signal);
    await new Promise((resolve) => setTimeout(resolve, 20)); // puts itself in order
    ended.push("publisher");
  };
  const running = runAll({ publisher: lasting, store: fail, absent: undefined }, new AbortController().signal, silent);
  const error = (await running.catch((reason: unknown) => reason)) as LoopError;
  expect(error).toMatchObject({ name: "LoopError", message: "store failed: no disk", cause: { message: "no disk" } });
  expect(ended).toEqual(["publisher"]);
});

test("a loop that has nothing more to do ends alone; a stop ends all, and is no failure", async () => {
  const stop = new AbortController();
  const running = runAll({ price: async () => {}, publisher: untilAborted }, stop.signal, silent);
  setTimeout(() => stop.abort(), 20);
  expect(await running).toBeUndefined();
});

test("a sleep ends with its signal, and leaves no listener on it", async () => {
  const stop = new AbortController();
  await systemClock.sleep(1, stop.signal);
  expect(getEventListeners(stop.signal, "abort")).toEqual([]);
  const sleeping = systemClock.sleep(3_600_000, stop.signal);
  stop.abort();
  await Promise.all([sleeping, systemClock.sleep(3_600_000, stop.signal)]);
  expect(getEventListeners(stop.signal, "abort")).toEqual([]);
});

describe("onBeat", () => {
  /** When the turns began, in the first half second. Its timers fire `earlyMs` before their time. */
  async function turns(startMs: number, turnMs: number, earlyMs = 0): Promise<number[]> {
    const [time, stop] = [new VirtualTime(0), new AbortController()];
    await time.pass(startMs);
    const clock = { monoMs: () => time.monoMs(), sleep: (ms: number) => time.sleep(ms - earlyMs, stop.signal) };
    const beganMs: number[] = [];
    const running = onTick(clock, 100, () => {
      beganMs.push(time.monoMs());
      return time.sleep(turnMs, stop.signal);
    })(stop.signal);
    await time.pass(490 - startMs);
    stop.abort();
    await running;
    return beganMs;
  }

  test("loops meet, whenever they began and however long their turns take", async () => {
    expect(await turns(7, 10)).toEqual([7, 100, 200, 300, 400]);
    expect(await turns(133, 40)).toEqual([133, 200, 300, 400]);
  });

  test("beats that pass during a turn are left out", async () => {
    expect(await turns(0, 130)).toEqual([0, 200, 400]);
  });

  test("a timer that fires early does not make two turns of a beat", async () => {
    expect(await turns(0, 0, 1)).toEqual([0, 99, 199, 299, 399]);
  });
});

describe("every", () => {
  /** Each turn takes 10 ms, and fails if `fails` says so. Returns when the turns began, and what was said of them. */
  async function turns(fails: (turn: number) => boolean, options: { backoff?: Backoff } = {}) {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const beganMs: number[] = [];
    const said: unknown[] = [];
    const act = async () => {
      beganMs.push(clock.monoMs());
      await clock.sleep(10);
      if (fails(beganMs.length)) throw new Error("no disk");
    };
    const ended = (error: unknown) => void said.push(error instanceof Error ? error.message : error);
    const running = every(clock, 100, act, { onResult: ended, ...options })(stop.signal);
    await clock.pass(1_000);
    stop.abort();
    await running;
    return { beganMs, said };
  }

  test("pauses after each turn, also after one that failed", async () => {
    const { beganMs, said } = await turns((turn) => turn === 2);
    expect(beganMs.slice(0, 4)).toEqual([0, 110, 220, 330]);
    expect(said.slice(0, 3)).toEqual([undefined, "no disk", undefined]);
  });

  test("pauses longer after each failure in a row, and never shorter than without one", async () => {
    const backoff = new Backoff(() => 1, { initialMs: 60, maxMs: 240 });
    expect((await turns((turn) => turn < 4, { backoff })).beganMs.slice(0, 5)).toEqual([0, 110, 240, 490, 600]);
  });

  test("ends with the first failure if nobody is told of it, and without one when it is stopped", async () => {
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

describe("follow", () => {
  test("waits for what is newer than the last answer, and begins anew after a failure", async () => {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const asked: [atMs: number, index: string | undefined, waitMs: number | undefined][] = [];
    const taken: string[] = [];
    // The servers were restored: the index goes back. "0" is no index to wait with.
    const answers = ["7", "18446744073709551615", undefined, "9", "3", "0", "4"];
    const ask = async ({ index, waitMs }: BlockingQueryOptions) => {
      asked.push([clock.monoMs(), index, waitMs]);
      if (index !== undefined) await clock.sleep(700);
      const answer = answers.shift();
      if (answer === undefined) throw new Error("no leader");
      return { index: answer };
    };
    const take = ({ index }: { index: string }) => void taken.push(index);
    const running = watchBlocking(clock, () => 1_000, ask, take, { onResult: () => {} })(stop.signal);
    await clock.pass(6_500);
    stop.abort();
    await running;
    expect(asked).toEqual([
      [0, undefined, undefined],
      [1_000, "7", 60_000],
      [2_000, "18446744073709551615", 60_000],
      [3_000, undefined, undefined],
      [4_000, "9", 60_000],
      [5_000, "3", 60_000],
      [6_000, undefined, undefined],
    ]);
    expect(taken).toEqual(["7", "18446744073709551615", "9", "3", "0", "4"]);
  });

  test("asks at once when a long wait has an answer, and once more for one that could not be used", async () => {
    const [clock, stop] = [new VirtualTime(0), new AbortController()];
    const asked: [atMs: number, index: string | undefined][] = [];
    const ask = async ({ index }: BlockingQueryOptions) => {
      asked.push([clock.monoMs(), index]);
      if (index !== undefined) await clock.sleep(5_000);
      return { index: "5" };
    };
    const take = () => {
      if (asked.length === 2) throw new Error("no disk");
    };
    const running = watchBlocking(clock, () => 1_000, ask, take, { onResult: () => {} })(stop.signal);
    await clock.pass(6_500);
    stop.abort();
    await clock.pass(5_000);
    await running;
    expect(asked).toEqual([
      [0, undefined],
      [1_000, "5"],
      [6_000, undefined],
    ]);
  });
});
