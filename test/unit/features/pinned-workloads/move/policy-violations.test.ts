/** A node violates a policy for its running workloads only if known values break a rule for the whole grace period. */
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { decide, type Policies } from "../../../../../src/policy/decide.js";
import { describeMoveConditions } from "../../../../../src/policy/explain/why.js";
import { PolicyViolations } from "../../../../../src/features/pinned-workloads/move/policy-violations.js";
import { evaluator } from "../../../../harness/candidates.js";
import { bareView, fullView, type ViewSpec } from "../../../../harness/node-views.js";
import { NOW_MS } from "../../../../harness/records.js";

const STEP_MS = 5_000;
const cheap = (content: object = {}): Policies => ({
  spawn: evaluator({ rules: { max_price_per_gb: 0.02 }, grace_s: 20, ...content }),
});
const at = (dollars: number, more: ViewSpec = {}): NodeView =>
  fullView({ ...more, beacon: { priceMicroUsdPerGb: dollars * 1_000_000, ...more.beacon } });

/**
 * Returns a function that runs one policy check per call, five seconds after the last unless `afterMs` says otherwise.
 */
function policyChecker(policies: Policies) {
  const violations = new PolicyViolations();
  let monoMs = 0;
  return async (view: NodeView, afterMs = STEP_MS) => {
    monoMs += afterMs;
    violations.update(await decide({ nodes: [view, bareView("node-9")], policies, nowMs: NOW_MS }), {
      monoMs,
      maxGapMs: 20_000,
    });
    return violations;
  };
}

async function violationDurations(policies: Policies, views: readonly NodeView[]): Promise<(number | undefined)[]> {
  const check = policyChecker(policies);
  const found = [];
  for (const view of views) found.push((await check(view)).violationOf("node-1")?.brokenForMs);
  return found;
}
const times = (count: number, view: NodeView): NodeView[] => Array.from({ length: count }, () => view);
const nothing = (count: number): undefined[] => Array.from({ length: count }, () => undefined);

describe("PolicyViolations", () => {
  test("reports a violation with rule, value and limit after the grace period, until the node complies again", async () => {
    const check = policyChecker(cheap());
    for (let i = 0; i < 5; i += 1) expect((await check(at(0.9))).violationOf("node-1")).toBeUndefined();
    const violations = await check(at(0.9));
    expect(violations.violationOf("node-1")).toEqual({
      broken: ["max_price_per_gb: $0.9/GB > $0.02/GB"],
      brokenForMs: 25_000,
    });
    expect(violations.violationOf("node-9")).toBeUndefined(); // node-9 cannot be chosen, but that is not a violation.
    expect((await check(at(0.01))).violationOf("node-1")).toBeUndefined();
    expect((await check(at(0.9))).violationOf("node-1")).toBeUndefined();
  });

  test("agrees with describeMoveConditions: a budget rule causes a move, and rules for new workloads do not", async () => {
    const rules = { budget: { expected_gb: 10, max_usd: 1 }, min_bandwidth_mbit: 5, anti_affinity: {} };
    const policies = cheap({ rules, grace_s: 0 });
    const decision = await decide({ nodes: [at(0.9)], policies, nowMs: NOW_MS });
    expect(describeMoveConditions(decision)).toBe(
      "It moves if its node fails, or if the node breaks a rule for 0 s (expected cost above $1)",
    );
    expect(await violationDurations(policies, times(2, at(0.9)))).toEqual([undefined, 5_000]);
  });

  test("uses each policy's own grace period, one minute by default", async () => {
    expect(await violationDurations(cheap({ grace_s: 0 }), times(2, at(0.9)))).toEqual([undefined, 5_000]);
    expect(
      await violationDurations({ spawn: evaluator({ rules: { max_price_per_gb: 0.02 } }) }, times(14, at(0.9))),
    ).toEqual([...nothing(13), 65_000]);
    const both = {
      cluster: evaluator({ rules: { max_price_per_gb: 0.02 }, grace_s: 5 }),
      ...cheap({ grace_s: 3_600 }),
    };
    expect(await violationDurations(both, times(3, at(0.9)))).toEqual([undefined, undefined, 10_000]);
  });

  test("reports no violation for a flapping node, and does not accept it as a target", async () => {
    const check = policyChecker(cheap());
    for (let i = 0; i < 40; i += 1) {
      const violations = await check(at(i % 4 === 3 ? 0.01 : 0.9));
      expect([violations.violationOf("node-1"), violations.isStableTarget("node-1")]).toEqual([undefined, false]);
    }
    for (let i = 0; i < 3; i += 1) expect((await check(at(0.01))).isStableTarget("node-1")).toBe(false);
    expect((await check(at(0.01))).isStableTarget("node-1")).toBe(true);
  });

  test("does not accept a node without known values as a target", async () => {
    expect((await policyChecker(cheap())(at(0.01))).isStableTarget("node-9")).toBe(false);
  });

  const withoutRecords = (trust: NodeView["trust"]): NodeView => {
    const { beacon: _, state: __, ...rest } = at(0.9, { view: { trust } });
    return rest;
  };
  const unknown: [string, NodeView, object][] = [
    ["a value that is not known", fullView({ without: ["priceMicroUsdPerGb"] }), { unknown: { price: "reject" } }],
    ["an expired record", withoutRecords("expired"), {}],
    ["a record that was not verified", withoutRecords("unverified"), {}],
    ["a node without a sidecar", bareView("node-1"), {}],
    ["an unresponsive sidecar, whatever it last reported", at(0.9, { view: { alive: false } }), {}],
    [
      "a rule that applies only to new workloads",
      at(0.01),
      { rules: { spread: { by: "node", max: 0, jobs: ["web-*"] } } },
    ],
    ["a permissive policy", at(0.9), { mode: "permissive" }],
  ];
  test.each(unknown)("reports no violation for %s", async (_, view, policy) => {
    expect(await violationDurations(cheap(policy), times(8, view))).toEqual(nothing(8));
    const isPermissive = "mode" in policy;
    // An enforced policy still excludes the node as a target.
    expect((await policyChecker(cheap(policy))(view)).isStableTarget("node-1")).toBe(isPermissive);
  });

  test("restarts the grace period after a check without known values, or after a long gap between checks", async () => {
    expect(
      await violationDurations(cheap(), [...times(4, at(0.9)), withoutRecords("expired"), ...times(5, at(0.9))]),
    ).toEqual(nothing(10));
    const check = policyChecker(cheap());
    await check(at(0.9));
    expect((await check(at(0.9), 20_001)).violationOf("node-1")).toBeUndefined();
    expect((await check(at(0.9), 20_000)).violationOf("node-1")).toBeUndefined();
    expect((await check(at(0.9), 1)).violationOf("node-1")).toMatchObject({ brokenForMs: 20_001 });
  });

  test.each(["pin-conflict", "id-collision", "equivocation", "unlisted"] as const)(
    "reports a violation for a node whose trust is %s",
    async (trust) => {
      const check = policyChecker(cheap());
      for (let i = 0; i < 5; i += 1) await check(withoutRecords(trust));
      expect((await check(withoutRecords(trust))).violationOf("node-1")).toEqual({
        broken: [`verified_only: ${trust}`],
        brokenForMs: 25_000,
      });
    },
  );
});
