/**
 * What a host goes on doing after an update: by files as release 0.1.0 at bab8123 wrote them, with its names and
 * content.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { RawSettings } from "../../../src/runtime/settings.js";
import { resolveSettings } from "../../../src/settings.js";
import { readBandwidthTests } from "../../../src/features/bandwidth/bandwidth-file.js";
import { withEarlierDefaults } from "../../../src/features/earlier-releases.js";

const TEST = { id: 7, peer: "host-2", endedAtMs: 1_766_532_451_436, kbit: 99_046, isSteady: true, hasSent: false };

let dir: string;
beforeEach(() => (dir = mkdtempSync(join(tmpdir(), "ibrl-earlier-"))));
afterEach(() => rmSync(dir, { recursive: true, force: true }));

function tested(...more: object[]): void {
  const tests = [TEST, ...more];
  const turns = [["host-2", { dueMs: 1_766_600_000_000 }]];
  writeFileSync(join(dir, "bandwidth-tests.json"), `${JSON.stringify({ v: 1, tests, turns, transfers: [] })}\n`, {
    mode: 0o600,
  });
}
function counted(): void {
  mkdirSync(join(dir, "usage"));
  writeFileSync(join(dir, "usage/1766530800000-0"), "c2lnbmVk", { mode: 0o600 });
}

/** One start: MB a day for bandwidth tests, whether traffic is counted, and how many lines are logged. */
function start(flags: RawSettings = {}): [number, boolean, number] {
  let lines = 0;
  const given = resolveSettings({ flags: { "state-dir": dir, ...flags }, env: {}, hostname: "h", isRoot: false });
  const settings = withEarlierDefaults(given, { info: () => (lines += 1) });
  return [settings.bandwidthTestMb, settings.countTraffic, lines];
}

test("a rate that kept the host from signing any record is left out, and its other tests stay", () => {
  tested({ ...TEST, id: 8, kbit: 30_962_688_515, hasSent: true });
  expect(readBandwidthTests(dir).tests).toEqual([TEST]);
});

test("a new host does neither, at no start", () => {
  expect([start(), start()]).toEqual([
    [0, false, 0],
    [0, false, 0],
  ]);
});

test("a host that did one of them goes on with that one, at each start, and says so once", () => {
  tested();
  expect([start(), start()]).toEqual([
    [2_000, false, 1],
    [2_000, false, 0],
  ]);
});

test("the same for traffic", () => {
  counted();
  expect([start(), start()]).toEqual([
    [0, true, 1],
    [0, true, 0],
  ]);
});

test("what somebody sets counts, at the first start and later, and for good", () => {
  tested();
  counted();
  expect(start({ "bandwidth-test-mb": "500" })).toEqual([500, true, 1]);
  expect(start()).toEqual([0, true, 0]);
  expect(start({ "traffic-meter": "off" })).toEqual([0, false, 0]);
  expect(start()).toEqual([0, false, 0]);
});

test("a host that was asked for them is not one that did them before: without the setting they end", () => {
  expect(start({ "bandwidth-test-mb": "2000", "traffic-meter": "nft" })).toEqual([2_000, true, 0]);
  tested();
  counted();
  expect(start()).toEqual([0, false, 0]);
});
