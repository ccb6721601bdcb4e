import { HostDelay } from "../../../../../src/sidecar/probe/links/host-delay.js";
import { NOW_MS } from "../../../../harness/records.js";

/** Adds one report of 40 probes every 5 s. Each entry says how many of them waited `lateUs`. */
function fieldsAfter(lateCounts: readonly number[], lateUs = 30_000) {
  const delay = new HostDelay(1_000);
  lateCounts.forEach((late, i) => {
    const delaysUs = Array.from({ length: 40 }, (_, probe) => (probe < late ? lateUs : 80));
    delay.add(delaysUs, i * 5_000, NOW_MS + i * 5_000);
  });
  return delay.fields;
}

const reports = (count: number, late: number) => Array.from({ length: count }, () => late);

describe("HostDelay", () => {
  test("signs the last minute's median and 95th percentile", () => {
    expect(fieldsAfter([...reports(12, 40), ...reports(12, 3)], 5_000)).toEqual({
      hostDelay: { p50Us: 80, p95Us: 5_000 },
    });
  });

  test("signs nothing without timed probes", () => {
    const delay = new HostDelay(1_000);
    delay.add([80], 0, NOW_MS);
    delay.add([], 60_000, NOW_MS + 60_000);
    expect(delay.fields).toEqual({});
  });

  test.each([
    ["an eighth of the probes wait 30 ms", reports(12, 5), 30_000, true],
    ["fewer than a tenth do", reports(12, 3), 30_000, false],
    ["that few do after more did", [...reports(12, 5), ...reports(24, 3)], 30_000, true],
    ["hardly any do after more did", [...reports(12, 5), ...reports(12, 1)], 30_000, false],
    ["most probes wait 12 ms", reports(12, 24), 12_000, true],
    ["all probes wait 7 ms", reports(12, 40), 7_000, false],
    ["one pause delays many probes", [...reports(10, 0), 40, 40], 8_000_000, false],
  ])("judges a node if %s", (_, lateCounts, lateUs, isStarved) => {
    expect(fieldsAfter(lateCounts, lateUs).starvedSinceMs !== undefined).toBe(isStarved);
  });
});
