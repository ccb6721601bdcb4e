import { stallsExplainDelay } from "../../../../../src/beacon/diagnosis/detect/stalls.js";

const NOW_MS = 1_795_464_000_000;
const sinceMs = NOW_MS - 3_600_000;
const onLan = { sinceMs, rttUs: 40_000, usualUs: 300, shareRatio: 0.4 };
const onWifi = { sinceMs, rttUs: 92_000, usualUs: 57_000, shareRatio: 0.11 };
const stalling = (shareRatio: number, delayUs: number, agoMs = 5_000) => ({
  issuedAtMs: NOW_MS,
  stalledAtMs: NOW_MS - agoMs,
  stalls: { shareRatio, delayUs },
});
const waiting = (p95Us: number) => ({ p50Us: 100, p95Us });

describe("stallsExplainDelay", () => {
  test.each([
    ["stalls as frequent and as long as the late replies", onLan, stalling(0.45, 37_000), true],
    ["stalls that are too rare", onLan, stalling(0.17, 37_000), false],
    ["stalls that are too short", { ...onLan, rttUs: 100_000 }, stalling(0.45, 37_000), false],
    ["stalls too short to make a reply of a long link late", onWifi, stalling(0.2, 22_000), false],
    ["stalls long enough for that link", onWifi, stalling(0.2, 33_000), true],
    ["stalls that ended five minutes ago", onLan, stalling(0.45, 37_000, 300_000), false],
    ["occasional stalls, if all replies are late", { sinceMs, rttUs: 40_000 }, stalling(0.3, 37_000), false],
    ["a record that has only the time of a stall", onLan, { issuedAtMs: NOW_MS, stalledAtMs: NOW_MS }, false],
    ["stalls of the whole machine", onLan, { ...stalling(0.45, 37_000), hostDelay: waiting(900) }, true],
    ["stalls that the host's delay has", onLan, { ...stalling(0.45, 37_000), hostDelay: waiting(30_000) }, false],
    ["a node without a record", onLan, undefined, false],
  ])("judges %s", (_name, delay, state, expected) => {
    expect(stallsExplainDelay(delay, state)).toBe(expected);
  });
});
