import * as fc from "fast-check";
import { parsePrice, parsePriceList } from "../../../../src/sidecar/measure/price.js";
import { MAX_PRICE_MICRO_USD_PER_GB } from "../../../../src/beacon/records/codecs/beacon-codec.js";

describe("parsePrice", () => {
  test.each([
    ["0.01", 10_000],
    ["0", 0],
    ["0.0", 0],
    ["0.000001", 1],
    ["0.1", 100_000],
    ["0.29", 290_000],
    ["1.005", 1_005_000],
    ["0.0100000000", 10_000],
    ["007.5", 7_500_000],
    ["1000000", 1_000_000_000_000],
    ["999999.999999", 999_999_999_999],
    ["$0.02", 20_000],
    ["$0.02/GB", 20_000],
    [" 0.02\r\n", 20_000],
    ["'0.02'", 20_000],
    ["90/TB", 90_000],
    ["$1.20 / tb", 1_200],
    ["0.02/GiB", 18_626],
    ["100/TiB", 90_949],
    [".5", 500_000],
    ["5.", 5_000_000],
  ])("parses %j dollars as %d micro-dollars", (text, microUsdPerGb) => {
    expect(parsePrice("p", text)).toBe(microUsdPerGb);
  });

  test.each([
    ["0.012857142857142857\n", 12_857],
    ["0.30000000000000004", 300_000],
    ["1.2e-05\n", 12],
    ["1E+1", 10_000_000],
    ["4e-7", 0],
  ])("rounds a script's output %j to %d micro-dollars", (text, microUsdPerGb) => {
    expect(parsePrice("stdout", text, { isComputed: true })).toBe(microUsdPerGb);
  });

  test.each([
    "",
    " ",
    "NaN",
    "-1",
    "-0",
    "+1",
    "1e3",
    "1e-7",
    "Infinity",
    "1_000",
    ".",
    "1 $",
    "1/MB",
    "0x10",
    "1 2",
    "٣",
    "1.2.3",
  ])("%j is refused", (text) => {
    expect(() => parsePrice("--beacon-price", text)).toThrow(
      `--beacon-price: ${JSON.stringify(text)} has no valid price`,
    );
  });

  test.each([
    ["bash.09", "the shell has replaced $0"],
    ["/bin/zsh.5/GB", "the shell has replaced $0"],
    ["0.0001/TB", "less than 0.000001 dollars"],
    ["0,02", "has a comma in the price. Write 0.02"],
    ["9".repeat(100), "more than 1000000 dollars"],
    ["9".repeat(64_000), "has more than 100 characters"],
    ["0.0000001", "more than six decimals"],
    ["0.01000001", "more than six decimals"],
    ["1000000.000001", "more than 1000000 dollars"],
    ["1000001", "more than 1000000 dollars"],
    ["9999999999999999", "more than 1000000 dollars"],
  ])("%s is refused: %s", (text, why) => {
    expect(() => parsePrice("--beacon-price", text)).toThrow(why);
  });

  test("parses any amount within the bounds back from its decimal form", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: MAX_PRICE_MICRO_USD_PER_GB }), (micro) => {
        const digits = String(micro).padStart(7, "0");
        const text = `${digits.slice(0, -6)}.${digits.slice(-6)}`;
        expect(parsePrice("p", text)).toBe(micro);
      }),
    );
  });

  test("returns an amount within the bounds for any text, or throws with the setting's name", async () => {
    await fc.assert(
      fc.property(
        fc.oneof(fc.string(), fc.double().map(String), fc.integer().map(String)),
        fc.boolean(),
        (text, is) => {
          let microUsdPerGb = 0;
          try {
            microUsdPerGb = parsePrice("p", text, { isComputed: is });
          } catch (error) {
            expect(error).toMatchObject({ where: "p" });
          }
          expect(Number.isSafeInteger(microUsdPerGb)).toBe(true);
          expect(microUsdPerGb).toBeGreaterThanOrEqual(0);
          expect(microUsdPerGb).toBeLessThanOrEqual(MAX_PRICE_MICRO_USD_PER_GB);
        },
      ),
    );
  });
});

describe("the advice for a comma in a price", () => {
  function advisedPrices(parse: () => unknown): number[] {
    try {
      parse();
      return [];
    } catch (error) {
      const [, advice = ""] = (error as Error).message.split("Write ");
      return advice.split(" or ").map((price) => parsePrice("advice", price));
    }
  }

  test.each([
    ["1,20/TB", [1_200]],
    ["$ 85,5 / tb", [85_500]],
    ["0,09/GiB", [83_819]],
    ["2,5/TiB", [2_274]],
    ["0,015", [15_000]],
    ["1,200/TB", [1_200, 1_200_000]],
  ])("keeps the meaning of %s, alone and in a list", (typed, meant) => {
    expect(advisedPrices(() => parsePrice("price", typed))).toEqual(meant);
    for (const list of [`internet=${typed}`, `same-zone=0,internet=${typed},10.0.0.0/8=1`])
      expect(advisedPrices(() => parsePriceList("prices", list))).toEqual(meant);
  });
});
