import { formatUtcTime } from "../../../../../src/base/text/time-text.js";
import { parseSinceFlag, parseTimeFlag } from "../../../../../src/cli/command/flags/time-flag.js";

const NOW_MS = Date.parse("2026-12-26T16:00Z");

describe("parseTimeFlag", () => {
  test.each([
    ["24h", "2026-12-25T16:00Z"],
    ["1h30m", "2026-12-26T14:30Z"],
    ["2 days ago", "2026-12-24T16:00Z"],
    ["-2h", "2026-12-26T14:00Z"],
    ["1w", "2026-12-19T16:00Z"],
    ["2026-11-29", "2026-11-29T00:00Z"],
    ["2026-11-29T10:30", "2026-11-29T10:30Z"],
    ["2026-11-29T10:30:05Z", "2026-11-29T10:30:05Z"],
    ["2026-11-29 10:30", "2026-11-29T10:30Z"],
    ["2026-12-26 9:05", "2026-12-26T09:05Z"],
    ["2026-11-29T10:30:05+01:00", "2026-11-29T09:30:05Z"],
    ["2026-11-29 10:30:05 UTC", "2026-11-29T10:30:05Z"],
    ["2026-11-29 10:30:05 -0230", "2026-11-29T13:00:05Z"],
    ["2026-11-29 10:30:05.123456789 +0100 CET", "2026-11-29T09:30:05.123Z"],
    ["today", "2026-12-26T00:00Z"],
    ["Yesterday", "2026-12-25T00:00Z"],
    ["yesterday 23:10", "2026-12-25T23:10Z"],
    ["15:49", "2026-12-26T15:49Z"],
    ["15:49:26 UTC", "2026-12-26T15:49:26Z"],
    ["16:00:20", "2026-12-26T16:00:20Z"],
    ["16:30", "2026-12-25T16:30Z"],
    ["00:30 +10:00", "2026-12-26T14:30Z"],
    ["2027-01-01", "2027-01-01T00:00Z"],
  ])("parses %s as %s", (text, time) => expect(parseTimeFlag("--until", text, NOW_MS)).toBe(Date.parse(time)));

  test.each([1, 15, 17, 23, 25, 100])("reads back a time that the status line printed %d hours later", (hours) => {
    const atMs = NOW_MS - hours * 3_600_000;
    expect(parseTimeFlag("--since", `${formatUtcTime(atMs, NOW_MS)} UTC`, NOW_MS)).toBe(atMs);
  });

  test.each([
    "24",
    "2026-13-01",
    "2026-02-30",
    "2026-11-31T10:00",
    "29.11.2026",
    "11/12/2026",
    "25:00",
    "9:60",
    "--5h",
    "",
  ])("rejects %j", (text) =>
    expect(() => parseTimeFlag("--since", text, NOW_MS)).toThrow(/^--since: .* is not a time/),
  );
});

describe("parseSinceFlag", () => {
  test.each(["2026-12-27", "today 17:00"])("rejects %s, which is in the future, and says what time it is", (text) =>
    expect(() => parseSinceFlag(text, NOW_MS)).toThrow(/is in the future.* now 2026-12-26T16:00Z/),
  );

  test("accepts a time from a clock that is a few seconds ahead", () =>
    expect(parseSinceFlag("2026-12-26T16:00:10Z", NOW_MS)).toBe(NOW_MS + 10_000));
});
