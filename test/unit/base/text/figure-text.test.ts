import { withCommas } from "../../../../src/base/text/figure-text.js";

describe("withCommas", () => {
  test.each([0, 999, 1_000, 123_456, 1_234_567, Number.MAX_SAFE_INTEGER])("groups %d as English does", (count) => {
    expect(withCommas(count)).toBe(count.toLocaleString("en-US"));
  });
});
