/** Tests the default and the shipped policies on generated markets, from 0 to $0.15/GB and from 0.2 to 100 ms. */
import { readFileSync } from "node:fs";
import * as fc from "fast-check";
import { shippedPolicies } from "../../../src/features/placement/packaged-files.js";
import { decide, decideAmong } from "../../../src/policy/decide.js";
import { DECISION, shortenRecordToFit } from "../../../src/policy/decision/decision-codec.js";
import { buildDecisionRecord } from "../../../src/policy/decision/decision-record.js";
import { replay } from "../../../src/policy/decision/replay.js";
import { defaultPolicy } from "../../../src/policy/default-policy.js";
import type { Candidate } from "../../../src/policy/evaluate/candidate.js";
import { CandidateTable } from "../../../src/policy/evaluate/candidate-table.js";
import { findWideScales } from "../../../src/policy/explain/wide-scales.js";
import { areEquallyGood, reasonsRankedLower } from "../../../src/policy/explain/why.js";
import { candidate, decideOver, evaluator, policyFile } from "../../harness/candidates.js";
import { fullView } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

type Offer = Partial<Candidate>;

const POLICIES = new Map([
  ["default", defaultPolicy({ hasPrices: true })],
  // These offers have no link to a database, so rank-keeper.test.ts tests near-db.
  ...[...shippedPolicies()]
    .filter(([name]) => name !== "near-db")
    .map(([name, path]) => [name, evaluator(JSON.parse(readFileSync(path, "utf8")) as object)] as const),
]);
const SEEDED = { seed: 68, numRuns: 100 };
const DECIDER = { node: "node-1", datacenter: "dc1" };

const offer = (usd: number, ms = 0.4): Offer => ({ priceMicroUsdPerGb: Math.round(usd * 1e6), latencyUs: ms * 1_000 });
const unpriced = (ms?: number): Offer => ({ ...offer(0.01, ms), isDefaultPrice: true });
const candidatesOf = (offers: Offer[]) => offers.map((one, i) => candidate(i + 1, one));
const rank = (policy: string, offers: Offer[]) => decideOver(candidatesOf(offers), { spawn: POLICIES.get(policy) });
const winner = async (policy: string, offers: Offer[]) => (await rank(policy, offers)).best(1)[0]?.candidate;

const price = fc.oneof(fc.nat(150_000), fc.nat(2_000), fc.nat(10));
const latency = fc.integer({ min: 200, max: 100_000 });
const priceAndLatency = { priceMicroUsdPerGb: price, latencyUs: latency, freeCpuPpm: fc.nat(1e6) };
const market = fc.array(fc.record(priceAndLatency), { minLength: 2, maxLength: 8 });

describe.each([...POLICIES])("policy %s", (name, spawn) => {
  test("accepts a cloud's prices, and ties an unset price with the highest", async () => {
    const offers = [{ ...unpriced(), freeCpuPpm: 1e6 }, ...[0.15, 0.05, 0.085].map((usd) => offer(usd))];
    const decision = await rank(name, offers);
    expect(decision.count("eligible")).toBe(4);
    expect(decision.all().map(({ node }) => node)).toEqual(["node-3", "node-4", "node-1", "node-2"]);
    expect(areEquallyGood(decision, "node-1", "node-2")).toBe(true);
  });

  test("keeps its winner among unpriced nodes if a farther node joins at any price", () =>
    fc.assert(
      fc.property(fc.oneof(price, fc.nat(20e6)), fc.integer({ min: 25, max: 100 }), async (microUsd, ms) => {
        const metered = { ...offer(microUsd / 1e6, ms), freeCpuPpm: 1e6 };
        expect((await rank(name, [unpriced(1), unpriced(1), metered])).all()[2]?.node).toBe("node-3");
      }),
      SEEDED,
    ));

  test("replays a substituted price, also if the dearest node was dropped from the record", async () => {
    const offers = [unpriced(), ...Array.from({ length: 60 }, (_, i) => offer(0.05 + i / 400, 500 + i))];
    const record = shortenRecordToFit(buildDecisionRecord(await rank(name, offers), DECIDER), 9_000);
    expect(record).toMatchObject({ rules: 4, inputs: { substitutePriceMicroUsdPerGb: 197_500 } });
    expect(record.candidates.map(({ facts }) => facts.node)).not.toContain("node-61");
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ same: true });
  });

  test("replays a record of version 3, in which an unset price scores 0", async () => {
    const table = new CandidateTable(candidatesOf([unpriced(), offer(0.07)]));
    const record = buildDecisionRecord(await decideAmong(table, { spawn }, {}, NOW_MS), DECIDER);
    expect([record.rules, record.candidates[0]?.facts.node]).toEqual([3, "node-2"]);
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ same: true });
  });

  test("counts half the price, but not 1 %", () =>
    fc.assert(
      fc.property(fc.integer({ min: 200, max: 150_000 }), async (microUsd) => {
        const against = (ratio: number) => [
          { ...offer(microUsd / 1e6), freeCpuPpm: 1e6 },
          offer((ratio * microUsd) / 1e6),
        ];
        expect((await winner(name, against(0.5)))?.node).toBe("node-2");
        expect((await winner(name, against(0.99)))?.node).toBe("node-1");
      }),
      SEEDED,
    ));

  test("keeps its winner if a very dear node joins that is no nearer", () =>
    fc.assert(
      fc.property(market, fc.integer({ min: 1, max: 1_000 }), fc.nat(500), async (offers, usd, moreMs) => {
        const before = await winner(name, offers);
        const dear = { ...offer(usd), latencyUs: (before?.latencyUs ?? 100_000) + 1_000 * moreMs };
        expect(await winner(name, [...offers, dear])).toEqual(before);
      }),
      SEEDED,
    ));

  test("makes records of version 3 that replay, also if they are shortened", async () => {
    const record = buildDecisionRecord(
      await rank(
        name,
        Array.from({ length: 60 }, (_, i) => offer(i / 400, i)),
      ),
      DECIDER,
    );
    const shortened = shortenRecordToFit(record, 9_000);
    expect([record.rules, shortened.rest]).toEqual([3, expect.anything()]);
    for (const each of [record, shortened])
      expect(await replay(DECISION.decode(DECISION.encode(each)))).toMatchObject({ same: true });
  });

  test("replays a record of version 2 with linear prices", async () => {
    const inputs = { targets: [], copies: [], disputedLinks: false, linearPrices: true };
    const table = new CandidateTable(candidatesOf([offer(0.02), offer(0.07)]), inputs);
    const record = buildDecisionRecord(await decideAmong(table, { spawn }, {}, NOW_MS), DECIDER);
    expect(record.rules).toBe(2);
    expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ same: true });
  });

  test("has no scale that is too wide", () => {
    expect(findWideScales(spawn.policy)).toEqual([]);
  });
});

test("cost-optimized: never ranks a node before one that costs a fifth less, whatever their other values", () => {
  const any = fc.record({ ...priceAndLatency, queueDepth: fc.nat(200), reputationPpm: fc.nat(1e6) });
  return fc.assert(
    fc.property(fc.array(any), fc.integer({ min: 1, max: 30_000 }), async (offers, fifth) => {
      const worst = { priceMicroUsdPerGb: 4 * fifth, latencyUs: 400_000, queueDepth: 200, reputationPpm: 0 };
      const best = { priceMicroUsdPerGb: 5 * fifth, latencyUs: 200, reputationPpm: 1e6 };
      const prices = (await rank("cost-optimized", [...offers, worst, best]))
        .all()
        .map((one) => one.candidate.priceMicroUsdPerGb ?? Number.NaN);
      expect(prices.filter((one, i) => one > 0 && one >= 1.25 * Math.min(...prices.slice(i)))).toEqual([]);
    }),
    SEEDED,
  );
});

test.each(["default", "balanced", "permissive", "high-trust"])(
  "%s: never takes 20 ms more to save a twentieth",
  (name) =>
    fc.assert(
      fc.property(market, price, fc.integer({ min: 1, max: 80 }), async (others, microUsd, ms) => {
        const far = { ...offer((0.95 * microUsd) / 1e6, ms + 20), freeCpuPpm: 1e6 };
        const decision = await rank(name, [offer(microUsd / 1e6, ms), far, ...others]);
        expect(decision.placeOf("node-1")).toBeLessThan(decision.placeOf("node-2") ?? 0);
      }),
      SEEDED,
    ),
);

test("low-latency: takes less than 3 ms more at any price", () =>
  fc.assert(
    fc.property(price, price, fc.integer({ min: 1, max: 27 }), async (near, far, ms) => {
      expect((await winner("low-latency", [offer(near / 1e6, ms), offer(far / 1e6, ms + 3)]))?.node).toBe("node-1");
    }),
    SEEDED,
  ));

test("high-trust: gives up no 0.05 of reputation for free traffic", async () => {
  const offers = [
    { ...offer(0.15), reputationPpm: 1e6 },
    { ...offer(0), reputationPpm: 950_000 },
  ];
  expect((await winner("high-trust", offers))?.node).toBe("node-1");
});

describe("decide", () => {
  const unset = [1, 2].map((key) => fullView({ name: `node-${key}`, key, beacon: { isDefaultPrice: true } }));
  const nodes = [...unset, fullView({ name: "node-3", key: 3, beacon: { priceMicroUsdPerGb: 90_000 } })];

  test("uses the default of release 0.4 if no node has a price", async () => {
    const decision = await decide({ nodes: unset, policies: {}, nowMs: NOW_MS });
    const { hash } = policyFile({ version: 2, name: "default", mode: "permissive" });
    expect(buildDecisionRecord(decision, DECIDER)).toMatchObject({ rules: 2, policies: [{ hash }] });
    expect(areEquallyGood(decision, "node-1", "node-2")).toBe(true);
  });

  test("ties the only priced node with the others by default, and warns", async () => {
    const decision = await decide({ nodes, policies: {}, nowMs: NOW_MS });
    expect(areEquallyGood(decision, "node-1", "node-3")).toBe(true);
    expect(decision.priceWarning).toMatch(/^no price is set on node-1, node-2, .* a price of 0/);
  });

  test.each([
    ["no node has a price", unset, {}],
    ["all nodes have a price", nodes.slice(2), {}],
    ["the policy ignores prices", nodes, { spawn: evaluator({ scoring: { latency_weight: 1 } }) }],
  ])("does not warn if %s", async (_, views, policies) => {
    expect((await decide({ nodes: views, policies, nowMs: NOW_MS })).priceWarning).toBeUndefined();
  });

  test("counts an unset price as $0.01/GB only in a policy without the tag", async () => {
    const placeBy = async (policies: object) => (await decide({ nodes, policies, nowMs: NOW_MS })).placeOf("node-3");
    expect(await placeBy({ spawn: evaluator({ tags: ["ibrl:price-by-ratio"] }) })).toBe(1);
    expect(await placeBy({ spawn: evaluator() })).toBe(3);
  });
});

test.each([
  [0.308, []],
  [3, ["latency 3 ms instead of 0.304 ms"]],
])("reasonsRankedLower: cites %d ms against 0.304 ms only if that is more than noise", async (ms, more) => {
  const decision = await rank("default", [offer(0.02, 0.304), offer(0.06, ms)]);
  expect(reasonsRankedLower(decision, "node-2", "node-1")).toEqual(["price $0.06/GB instead of $0.02/GB", ...more]);
});

test.each([
  [{ price_per_gb: { best: 0, worst: 1 } }, ["scoring.price_weight"]],
  [{ latency_ms: { best: 0, worst: 5_000 } }, ["scoring.latency_weight"]],
  [{ price_per_gb: { best: 0, worst: 0.15 }, latency_ms: { best: 0, worst: 200 } }, []],
  [{ jitter_ms: { best: 0, worst: 5_000 } }, []],
])("findWideScales: with the default weights and the ranges %j, warns of %j", (ranges, paths) => {
  expect(findWideScales(evaluator({ scoring: { ranges } }).policy).map(({ path }) => path)).toEqual(paths);
});
