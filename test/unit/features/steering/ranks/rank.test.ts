import fc from "fast-check";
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
  test("gives each policy name a key that Nomad accepts, and from which the name can be read", () => {
    const property = fc.property(fc.stringMatching(POLICY_NAME_RULE), (name) => {
      expect(rankKey(name)).toMatch(/^unique\.ibrl\.rank\.[A-Za-z_][\w-]*$/);
      expect(policyOfAttribute(rankAttribute(name))).toBe(name);
    });
    fc.assert(property, { seed: 1, examples: [["1a"], ["v1.2"], ["a."], ["a_-b"]] });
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
    ["next", "best", true],
    ["refused", "next", true],
    ["poor", "rest", true],
    ["best", "best", false],
    ["noData", "best", false],
    ["refused", "noData", false],
    ["refused", "poor", false],
  ] as const)("%s against %s is %s", (rank, other, expected) => {
    expect(isClearlyWorse(RANK[rank], RANK[other])).toBe(expected);
  });
});
