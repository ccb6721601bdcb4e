/** Whether a process stood still for more than a tenth of the last minute. */
import { STALL_CYCLE } from "../../../../../src/dev/disturb-node.js";
import { StallMonitor } from "../../../../../src/sidecar/probe/links/standstill.js";

const SECOND = 1_000;

/** A process that runs and stops in turns, for two minutes. It ends while it runs. */
function lived({ runMs, stopMs }: { runMs: number; stopMs: number }): { standstill: StallMonitor; nowMs: number } {
  const standstill = new StallMonitor();
  let nowMs = 0;
  while (nowMs < 120 * SECOND) {
    nowMs += 3 + standstill.beginSleep(nowMs); // what the loop does takes a while
    const inTurnMs = nowMs % (runMs + stopMs);
    if (inTurnMs > runMs) nowMs += runMs + stopMs - inTurnMs;
    standstill.endSleep(nowMs);
  }
  return { standstill, nowMs };
}

test.each([
  ["`hypercore dev --fault host-stalled`", STALL_CYCLE, true],
  ["stops of 2.5 s", { runMs: 10 * SECOND, stopMs: 2_500 }, true],
  ["stops of half a second", { runMs: 1_500, stopMs: 500 }, true],
  ["one long stop", { runMs: 110 * SECOND, stopMs: 8 * SECOND }, true],
  ["a busy machine", { runMs: 60, stopMs: 40 }, false],
  ["a twentieth of the time", { runMs: 19 * SECOND, stopMs: SECOND }, false],
])("%s: %j", (_name, turns, expected) => {
  const { standstill, nowMs } = lived(turns);
  expect(standstill.hasLongStall(nowMs)).toBe(expected);
  expect(standstill.hasLongStall(nowMs + 61 * SECOND)).toBe(false);
});

test("a process that has just come back knows it before its loop wakes", () => {
  const standstill = new StallMonitor();
  const ms = standstill.beginSleep(0);
  expect([standstill.hasLongStall(ms), standstill.hasLongStall(ms + 7 * SECOND)]).toEqual([false, true]);
});
