import { formatUtcTime } from "../../../../src/base/text/time-text.js";

describe("formatUtcTime", () => {
  test("adds the date once the time is a day ago", () => {
    const atMs = Date.parse("2026-03-04T05:06:07.890Z");
    expect(formatUtcTime(atMs, atMs + 86_399_999)).toBe("05:06:07");
    expect(formatUtcTime(atMs, atMs + 86_400_000)).toBe("2026-03-04 05:06:07");
  });
});
