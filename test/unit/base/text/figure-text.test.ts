import { percentBoundText, withCommas } from "../../../../src/base/text/figure-text.js";

describe("withCommas", () => {
  test.each([0, 999, 1_000, 123_456, 1_234_567, Number.MAX_SAFE_INTEGER])("groups %d as English does", (count) => {
    expect(withCommas(count)).toBe(count.toLocaleString("en-US"));
  });
});

describe("percentBoundText", () => {
  test.each([
    [0, "0 %"],
    [0.00034, "0.04 %"],
    [0.005, "0.5 %"],
    [0.0054, "0.6 %"],
    [0.0094, "1 %"],
    [0.0121, "1.3 %"],
    [0.07, "7 %"],
    [0.0994, "10 %"],
    [0.124, "13 %"],
    [0.126, "13 %"],
  ])("rounds %d up to %s", (ratio, text) => expect(percentBoundText(ratio)).toBe(text));
});
