import * as fc from "fast-check";
import {
  isClearlyWorse,
  policyOfAttribute,
  RANK,
  rankAttribute,
  rankKey,
  ranksInMeta,
} from "../../../../../src/features/steering/ranks/rank.js";
import { POLICY_NAME_RULE } from "../../../../../src/policy/stored-policy.js";

describe("rankKey", () => {
  test("gives each policy name a key that Nomad accepts, and from which the name can be read", async () => {
    const property = fc.property(fc.stringMatching(POLICY_NAME_RULE), (name) => {
      expect(rankKey(name)).toMatch(/^unique\.ibrl\.rank\.[A-Za-z_][\w-]*$/);
      expect(policyOfAttribute(rankAttribute(name))).toBe(name);
    });
    await fc.assert(property, { seed: 1, examples: [["1a"], ["v1.2"], ["a."], ["a_-b"]] });
  });
});

describe("ranksInMeta", () => {
  test("leaves out other keys, and values that are not ranks", () => {
    const meta = { "unique.ibrl.rank.near-db": "3", "unique.ibrl.rank.cheap": "best", rack: "1" };
    expect([...ranksInMeta(new Map(Object.entries(meta)))]).toEqual([["near-db", 3]]);
  });
});

describe("isClearlyWorse", () => {
  test.each([
    { rank: "next", other: "best", expected: true },
    { rank: "refused", other: "next", expected: true },
    { rank: "poor", other: "rest", expected: true },
    { rank: "best", other: "best", expected: false },
    { rank: "noData", other: "best", expected: false },
    { rank: "refused", other: "noData", expected: false },
    { rank: "refused", other: "poor", expected: false },
  ] as const)("$rank against $other is $expected", ({ rank, other, expected }) => {
    expect(isClearlyWorse(RANK[rank], RANK[other])).toBe(expected);
  });
});
