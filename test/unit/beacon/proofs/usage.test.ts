import { summarizeUsage } from "../../../../src/beacon/proofs/usage.js";
import { comparePeerWorkloadTraffic } from "../../../../src/beacon/proofs/usage-record.js";
import { identity } from "../../../harness/records.js";
import { keyOf, row, seenOf, statement } from "../../../harness/usage.js";

describe("summarizeUsage", () => {
  test("needs no price for a row without traffic, but gives no amount for traffic without a price", () => {
    const { priceMicroUsdPerGb: _, ...unpriced } = row({ meteredMs: 0 });
    const amountWith = (bytesOut: number) =>
      summarizeUsage([statement({ rows: [{ ...unpriced, bytesIn: 0, bytesOut }, row()] })])[0]?.charges[0]
        ?.amountFemtoUsd;
    expect([amountWith(0), amountWith(1)].map(String)).toEqual([String(10_000 * 51_000_000), "undefined"]);
  });

  test("finds each allocation among a peer's counts for several nodes, and adds up the parts of its report", () => {
    const peers = [{ key: keyOf(identity(2)), node: "node-2", bytesIn: 0, bytesOut: 9 }];
    const own = statement({ rows: [1, 2, 3, 4, 5].map((n) => row({ allocation: String(n), peers })) });
    const seen = [1, 3, 4]
      .flatMap((seed) => [1, 2, 4, 5].map((n) => seenOf(identity(seed), { allocation: String(n), bytesOut: seed * n })))
      .sort(comparePeerWorkloadTraffic);
    const parts = [0, 1].map((part) => statement({ node: "node-2", part, rows: [], seen }, identity(2)));
    expect(summarizeUsage([own, ...parts]).map((usage) => usage.peers[0]?.seen?.bytesOut)).toEqual([
      2,
      4,
      undefined,
      8,
      10,
    ]);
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
