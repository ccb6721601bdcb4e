import { formatTimeSpan } from "../../../../src/cli/terminal/format-values.js";

describe("formatTimeSpan", () => {
  test.each([
    [-1, "0 s"],
    [0.4, "0 s"],
    [2.5, "2 s"],
    [60.9, "1 min"],
    [108, "1 min 48 s"],
    [299, "4 min 59 s"],
    [850, "14 min"],
    [7_530, "2 h 5 min"],
    [169_200, "1 d 23 h"],
  ])("writes %d seconds as %s", (seconds, text) => {
    expect(formatTimeSpan(seconds * 1_000)).toBe(text);
  });
});
