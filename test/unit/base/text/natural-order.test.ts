import { compareNames } from "../../../../src/base/text/natural-order.js";

test("names are sorted by their text, and the numbers in them by value", () => {
  const sorted = ["db", "db-2", "db-10", "eu-2a", "eu-10a", "Node-1", "node-2", "node-10", "r2-n10", "r10-n2"];
  expect(sorted.toReversed().sort(compareNames)).toEqual(sorted);
});

test("names that differ only in their last number are ordered as a collator orders them", () => {
  const { compare } = new Intl.Collator("en", { numeric: true });
  const names = ["", "0", "7", "az-01", "az-1", "az-9", "az-010", "az-1234567890123456", "az-2234567890123455"];
  for (const a of names)
    for (const b of names) expect([a, b, Math.sign(compareNames(a, b))]).toEqual([a, b, compare(a, b)]);
});
