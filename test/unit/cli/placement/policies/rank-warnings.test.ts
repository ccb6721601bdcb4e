import { rankStatusWarnings, unsharedRuleWarnings } from "../../../../../src/cli/placement/policies/rank-warnings.js";
import { parseRankStatus } from "../../../../../src/features/steering/ranks/rank-status.js";
import { evaluator } from "../../../../harness/candidates.js";

describe("rankStatusWarnings", () => {
  test.each([
    [undefined, /not being written.*add cheap to --nomad-policies.*missing permission/],
    [[null, 7, { policy: "other" }], /add cheap to --nomad-policies/],
    [[{ policy: "cheap", problem: "no token" }], /not being written.*no token/],
    [[{ policy: "cheap", warnings: ["No db.", 1] }], /^No db\.$/],
    [[{ policy: "cheap" }], /^$/],
  ])("words a leader's lock with the ranks %j", (ranks, expected) => {
    const status = parseRankStatus(Buffer.from(JSON.stringify({ node: "node-1", ranks })), "cheap");
    expect(rankStatusWarnings("cheap", status).join()).toMatch(expected);
  });
});

describe("unsharedRuleWarnings", () => {
  test.each([
    [{ rules: { anti_affinity: {} } }, ["anti_affinity"]],
    [{ rules: { spread: { by: "node", max: 1 }, min_bandwidth_mbit: 10 } }, ["rules.spread", "min_bandwidth_mbit"]],
    [{ rebalance: { min_gain: 0.1 } }, ["rebalance"]],
    [{ rules: { max_latency_ms: 5 } }, []],
  ])("names in %j the rules %j", (fields, named) => {
    const { policy } = evaluator({ version: 2, name: "own", mode: "enforce", ...fields });
    expect(unsharedRuleWarnings(policy)).toEqual(named.map((rule) => expect.stringContaining(rule)));
  });
});
