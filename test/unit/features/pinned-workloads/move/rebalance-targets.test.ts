/** Another node is a rebalance target only if known values make it better in score and cost for the whole hold time. */
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { decide } from "../../../../../src/policy/decide.js";
import {
  isBetterForTraffic,
  type RebalanceTarget,
  RebalanceTargets,
} from "../../../../../src/features/pinned-workloads/move/rebalance-targets.js";
import { evaluator, policyFile } from "../../../../harness/candidates.js";
import { bareView, fullView, type ViewSpec } from "../../../../harness/node-views.js";
import { NOW_MS } from "../../../../harness/records.js";

const STEP_MS = 5_000;
/** A price of $1 per GB scores 0, and a price of $0 scores 1. */
const scoring = { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 1 } } };
const spawn = (rebalance: object, more: object = {}) =>
  evaluator({ scoring, rebalance: { min_gain: 0.2, hold_s: 20, ...rebalance }, ...more });
const node = (n: number, dollars: number, more: ViewSpec = {}): NodeView =>
  fullView({ name: `node-${String(n)}`, key: n, ...more, beacon: { priceMicroUsdPerGb: dollars * 1_000_000 } });

function policyChecker(policy = spawn({})) {
  const targets = new RebalanceTargets();
  let monoMs = 0;
  return async (nodes: NodeView[], afterMs = STEP_MS) => {
    monoMs += afterMs;
    targets.update(await decide({ nodes, policies: { spawn: policy }, nowMs: NOW_MS }), { monoMs, maxGapMs: 20_000 });
    return targets.targetFor("node-1");
  };
}

async function targetAfterHoldTime(nodes: NodeView[], policy = spawn({})) {
  const check = policyChecker(policy);
  for (let i = 0; i < 4; i += 1) expect(await check(nodes)).toBeUndefined();
  return check(nodes);
}

describe("RebalanceTargets", () => {
  test("reports a target once it has been better by min_gain for hold_s, and not before", async () => {
    expect(await targetAfterHoldTime([node(1, 0.5), node(2, 0.3)])).toMatchObject({
      to: "node-2",
      gain: 0.2,
      heldForMs: 20_000,
      rebalance: { dryRun: true, cooldownMs: 3_600_000, maxParallel: 1 },
    });
    expect(await targetAfterHoldTime([node(1, 0.5), node(2, 0.300001)])).toBeUndefined();
    expect(await targetAfterHoldTime([node(1, 0.3), node(2, 0.5)])).toBeUndefined();
  });

  test("reports no target for a policy without `rebalance`", async () => {
    expect(await targetAfterHoldTime([node(1, 0.9), node(2, 0.1)], evaluator({ scoring }))).toBeUndefined();
  });

  test("reports no target for an oscillating price, whatever its phase", async () => {
    for (const [period, low] of [
      [2, 1],
      [4, 1],
      [5, 1],
      [5, 2],
    ] as const) {
      const check = policyChecker();
      for (let i = 0; i < 60; i += 1)
        expect(await check([node(1, i % period < low ? 0.1 : 0.9), node(2, 0.3)])).toBeUndefined();
    }
  });

  test("keeps a target while it is better, even if a third node overtakes it", async () => {
    const check = policyChecker();
    for (let i = 0; i < 4; i += 1)
      await check([node(1, 0.9), node(2, i % 2 === 0 ? 0.3 : 0.2), node(3, i % 2 === 0 ? 0.2 : 0.3)]);
    expect(await check([node(1, 0.9), node(2, 0.1), node(3, 0.3)])).toMatchObject({ to: "node-3", heldForMs: 20_000 });
    expect(await check([node(1, 0.9), node(2, 0.1), node(3, 0.8)])).toBeUndefined();
    expect(await check([node(1, 0.9), node(2, 0.1), node(3, 0.1)], 20_000)).toMatchObject({
      to: "node-2",
      heldForMs: 20_000,
    });
  });

  test("restarts the hold time after a long gap between checks", async () => {
    const check = policyChecker();
    await check([node(1, 0.9), node(2, 0.1)]);
    expect(await check([node(1, 0.9), node(2, 0.1)], 20_001)).toBeUndefined();
  });

  test("requires the price difference times the expected traffic to reach min_saving_usd", async () => {
    const policy = (expectedGb: number) =>
      spawn({ min_saving_usd: 10 }, { rules: { budget: { expected_gb: expectedGb, max_usd: 1_000 } } });
    expect(await targetAfterHoldTime([node(1, 0.5), node(2, 0.3)], policy(50))).toMatchObject({
      to: "node-2",
      savingUsd: 10,
    });
    expect(await targetAfterHoldTime([node(1, 0.5), node(2, 0.3)], policy(49.9))).toBeUndefined();
    expect(() =>
      policyFile({ version: 2, name: "x", mode: "enforce", rebalance: { min_gain: 0, min_saving_usd: 1 } }),
    ).toThrow("rebalance.min_saving_usd");
  });

  const unknownNodes: [string, NodeView][] = [
    ["whose price is unknown", fullView({ without: ["priceMicroUsdPerGb"] })],
    ["whose sidecar is unresponsive", node(1, 0.9, { view: { alive: false } })],
    ["whose record has expired", bareView("node-1", { trust: "expired", alive: true })],
    ["without a sidecar", bareView("node-1")],
  ];
  test.each(unknownNodes)("reports no target for a node %s", async (_, view) => {
    for (const mode of ["enforce", "permissive"])
      expect(await targetAfterHoldTime([view, node(2, 0.1)], spawn({}, { mode }))).toBeUndefined();
  });

  test("never targets a node that violates a rule, in either mode", async () => {
    for (const mode of ["enforce", "permissive"]) {
      const policy = spawn({}, { mode, rules: { required_capabilities: ["tpu"] } });
      const able = fullView({ name: "node-1", key: 1, beacon: { priceMicroUsdPerGb: 900_000, capabilities: ["tpu"] } });
      expect(await targetAfterHoldTime([able, node(2, 0.1)], policy)).toBeUndefined();
    }
  });
});

describe("isBetterForTraffic", () => {
  // Traffic that stays on node-1 is free there. From node-2, all of it costs $0.20 per GB.
  test.each([
    [undefined, true],
    [10, true],
    [70, false],
    [99, false],
  ])("if %s percent of the traffic stay on the workload's node: %s", async (percent, expected) => {
    const nodes = [node(1, 0.9), node(2, 0.2)];
    const target = (await targetAfterHoldTime(nodes)) as RebalanceTarget;
    const traffic =
      percent === undefined
        ? undefined
        : [
            { to: { node: "node-1" }, share: percent },
            { to: "internet" as const, share: 100 - percent },
          ];
    const decision = await decide({ nodes, policies: { spawn: spawn({}) }, nowMs: NOW_MS, request: { traffic } });
    expect(isBetterForTraffic(decision, "node-1", target)).toBe(expected);
  });
});
