import { STALL_CYCLE } from "../../../../../src/dev/faults/disturb-node.js";
import { StallMonitor } from "../../../../../src/sidecar/probe/links/stall-monitor.js";

const SECOND = 1_000;
const UNIX_MS = 1_795_464_000_000;

/** Simulates two minutes of a process that alternately runs and is suspended. It ends while the process runs. */
function simulateStalls({ runMs, stopMs }: { runMs: number; stopMs: number }): {
  monitor: StallMonitor;
  nowMs: number;
} {
  const monitor = new StallMonitor();
  let nowMs = 0;
  while (nowMs < 120 * SECOND) {
    nowMs += 3 + monitor.beginSleep(nowMs); // The loop's own work takes 3 ms.
    const inCycleMs = nowMs % (runMs + stopMs);
    if (inCycleMs > runMs) nowMs += runMs + stopMs - inCycleMs;
    monitor.endSleep(nowMs);
  }
  return { monitor, nowMs };
}

describe("StallMonitor", () => {
  test.each([
    ["`hypercore dev --fault host-stalled`", STALL_CYCLE, true],
    ["stops of 2.5 s", { runMs: 10 * SECOND, stopMs: 2_500 }, true],
    ["stops of half a second", { runMs: 1_500, stopMs: 500 }, true],
    ["one long stop", { runMs: 110 * SECOND, stopMs: 8 * SECOND }, true],
    ["a busy machine", { runMs: 60, stopMs: 40 }, false],
    ["a twentieth of the time", { runMs: 19 * SECOND, stopMs: SECOND }, false],
  ])("tells whether stalls exceed a tenth of the minute, for %s: %j", (_name, cycle, expected) => {
    const { monitor, nowMs } = simulateStalls(cycle);
    expect(monitor.hasLongStall(nowMs)).toBe(expected);
    expect(monitor.hasLongStall(nowMs + 61 * SECOND)).toBe(false);
  });

  test("detects a long stall before the loop has woken up", () => {
    const monitor = new StallMonitor();
    const ms = monitor.beginSleep(0);
    expect([monitor.hasLongStall(ms), monitor.hasLongStall(ms + 7 * SECOND)]).toEqual([false, true]);
  });

  test.each([
    ["ten wake-ups that are 15 ms late", Array<number>(10).fill(15), true],
    ["nine such wake-ups", Array<number>(9).fill(15), false],
    ["many wake-ups that are 14 ms late", Array<number>(30).fill(14), false],
    ["one wake-up that is 2 s late", [2_000], true],
    ["such a wake-up over a minute ago", [2_000, ...Array<number>(70).fill(0)], false],
  ])("tells whether the process was starved or frozen after %s", (_name, delaysMs, expected) => {
    const monitor = new StallMonitor();
    let nowMs = 0;
    for (const lateMs of delaysMs) {
      nowMs += monitor.beginSleep(nowMs) + lateMs;
      monitor.endSleep(nowMs);
    }
    expect(monitor.fieldsToSign(nowMs, UNIX_MS).stalledAtMs).toBe(expected ? UNIX_MS : undefined);
  });

  test.each([
    [{ runMs: 40, stopMs: 60 }, 0.45, 37_500],
    [STALL_CYCLE, 0.68, 57_500],
  ])("signs how often and how long a process stalls with the cycle %j", (cycle, shareRatio, delayUs) => {
    const { monitor, nowMs } = simulateStalls(cycle);
    const { stalls } = monitor.fieldsToSign(nowMs, UNIX_MS);
    expect((stalls?.shareRatio ?? 0) / shareRatio).toBeCloseTo(1, 0);
    expect((stalls?.delayUs ?? 0) / delayUs).toBeCloseTo(1, 0);
  });

  test("signs a freeze of two hours as a rare stall, within the limits of a record", () => {
    const monitor = new StallMonitor();
    const nowMs = monitor.beginSleep(0) + 7_200 * SECOND;
    monitor.endSleep(nowMs);
    expect(monitor.fieldsToSign(nowMs, UNIX_MS).stalls).toEqual({ shareRatio: 1 / 60, delayUs: 3_600_000_000 });
  });

  test("signs that the process is too busy until a minute after it can judge again", () => {
    const { monitor, nowMs } = simulateStalls(STALL_CYCLE);
    const isTooBusy = (afterS: number) => monitor.fieldsToSign(nowMs + afterS * SECOND, UNIX_MS).isTooBusy;
    expect([0, 30, 80, 91].map(isTooBusy)).toEqual([true, true, true, undefined]);
  });
});
