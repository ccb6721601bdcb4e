/** Checks which defaults a host keeps after an update. The fixtures are files as release 0.1 (bab8123) wrote them. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { RawSettings } from "../../../src/runtime/settings/settings.js";
import { resolveSettings } from "../../../src/settings.js";
import { readBandwidthTests } from "../../../src/features/bandwidth/bandwidth-file.js";
import { withEarlierDefaults } from "../../../src/features/stored-defaults.js";
import { tempDir } from "../../harness/temp-dir.js";

const TEST = { id: 7, peer: "host-2", endedAtMs: 1_766_532_451_436, kbit: 99_046, isSteady: true, hasSent: false };

let dir: string;
beforeEach(() => (dir = tempDir("ibrl-earlier-")));

function writeBandwidthFile(...more: object[]): void {
  const tests = [TEST, ...more];
  const turns = [["host-2", { dueMs: 1_766_600_000_000 }]];
  writeFileSync(join(dir, "bandwidth-tests.json"), `${JSON.stringify({ v: 1, tests, turns, transfers: [] })}\n`, {
    mode: 0o600,
  });
}
function writeTrafficReport(): void {
  mkdirSync(join(dir, "usage"));
  writeFileSync(join(dir, "usage/1766530800000-0"), "c2lnbmVk", { mode: 0o600 });
}

/** Simulates a start. Returns the daily MB for bandwidth tests, whether traffic is counted, and the log line count. */
function start(flags: RawSettings = {}): [number, boolean, number] {
  let lines = 0;
  const given = resolveSettings({ flags: { "state-dir": dir, ...flags }, env: {}, hostname: "h", isRoot: false });
  const settings = withEarlierDefaults(given, { info: () => (lines += 1) });
  return [settings.bandwidthTestMb, settings.countTraffic, lines];
}

describe("readBandwidthTests", () => {
  test("drops a stored rate that is too large to sign, and keeps the other tests", () => {
    writeBandwidthFile({ ...TEST, id: 8, kbit: 30_962_688_515, hasSent: true });
    expect(readBandwidthTests(dir).tests).toEqual([TEST]);
  });
});

describe("withEarlierDefaults", () => {
  test("leaves bandwidth tests and traffic counting off on a new host, at every start", () => {
    expect([start(), start()]).toEqual([
      [0, false, 0],
      [0, false, 0],
    ]);
  });

  test("keeps bandwidth tests on at every start if release 0.1 ran them, and logs it once", () => {
    writeBandwidthFile();
    expect([start(), start()]).toEqual([
      [2_000, false, 1],
      [2_000, false, 0],
    ]);
  });

  test("keeps traffic counting on at every start if release 0.1 counted, and logs it once", () => {
    writeTrafficReport();
    expect([start(), start()]).toEqual([
      [0, true, 1],
      [0, true, 0],
    ]);
  });

  test("drops a 0.1 default for good once the operator has set a value, at the first start or later", () => {
    writeBandwidthFile();
    writeTrafficReport();
    expect(start({ "bandwidth-test-mb": "500" })).toEqual([500, true, 1]);
    expect(start()).toEqual([0, true, 0]);
    expect(start({ "traffic-meter": "off" })).toEqual([0, false, 0]);
    expect(start()).toEqual([0, false, 0]);
  });

  test("does not mistake files from an explicit setting for those of release 0.1", () => {
    expect(start({ "bandwidth-test-mb": "2000", "traffic-meter": "nft" })).toEqual([2_000, true, 0]);
    writeBandwidthFile();
    writeTrafficReport();
    expect(start()).toEqual([0, false, 0]);
  });
});
