import { summarizeUsage } from "../../../../src/beacon/proofs/usage.js";
import { identity } from "../../../harness/records.js";
import { keyOf, row, statement } from "../../../harness/usage.js";

describe("summarizeUsage", () => {
  test("needs no price for a row without traffic, but gives no amount for traffic without a price", () => {
    const { priceMicroUsdPerGb: _, ...unpriced } = row({ meteredMs: 0 });
    const amountWith = (bytesOut: number) =>
      summarizeUsage([statement({ rows: [{ ...unpriced, bytesIn: 0, bytesOut }, row()] })])[0]?.charges[0]
        ?.amountFemtoUsd;
    expect([amountWith(0), amountWith(1)].map(String)).toEqual([String(10_000 * 51_000_000), "undefined"]);
  });

  test("keeps apart what two keys signed for one allocation, sorted by key in either order", () => {
    const sortedKeys = [keyOf(identity(1)), keyOf(identity(2))].sort();
    for (const seeds of [
      [1, 2],
      [2, 1],
    ]) {
      const reports = seeds.map((seed, part) => statement({ part }, identity(seed)));
      expect(summarizeUsage(reports).map(({ key }) => key)).toEqual(sortedKeys);
    }
  });
});
