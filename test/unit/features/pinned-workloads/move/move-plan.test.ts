import { type DueMove, planMove, whyNoMove } from "../../../../../src/features/pinned-workloads/move/move-plan.js";
import type { RebalanceTarget } from "../../../../../src/features/pinned-workloads/move/rebalance-targets.js";

const DUE: DueMove = {
  state: "move",
  cause: "failed",
  atOnce: false,
  moves: 1,
  tried: [],
  from: "a",
  mayGoTo: "any-node",
};
const VIOLATION = { broken: ["loss is above 1 %"], brokenForMs: 90_000 };
const RESULTS = {
  violations: { violationOf: () => VIOLATION, isStableTarget: (node: string) => node === "b" },
  targets: { targetFor: () => ({ to: "c" }) as RebalanceTarget },
};

describe("planMove", () => {
  test.each<[Partial<DueMove>, string, string[]]>([
    [{}, "rank", ["a", "b", "c"]],
    [{ tried: ["a", "c"] }, "rank", ["b"]],
    [{ mayGoTo: "same-node" }, "rank", ["a"]],
    [{ mayGoTo: "other-nodes" }, "rank", ["b", "c"]],
    [{ cause: "policy" }, "hard", ["b"]],
    [{ cause: "rebalance" }, "hard", ["c"]],
  ])("with %j, the limits are %s and the workload may go to %j", (move, limits, nodes) => {
    const plan = planMove({ ...DUE, ...move }, RESULTS);
    expect([plan.limits, ["a", "b", "c"].filter(plan.mayTake)]).toEqual([limits, nodes]);
  });

  test("names the broken rules only if the policy is the cause", () => {
    expect(planMove({ ...DUE, cause: "policy" }, RESULTS).reason).toEqual({ from: "a", cause: "policy", ...VIOLATION });
    expect(planMove(DUE, RESULTS).reason).toEqual({ from: "a", cause: "failed", broken: [] });
  });
});

describe("whyNoMove", () => {
  const full = [{ node: "b", reason: "no memory" }];

  test.each<[Partial<DueMove>, string | undefined, typeof full, string, string]>([
    [{ mayGoTo: "same-node" }, "no match", full, "waits-for-node", "it is waiting for a, which lost contact"],
    [{ tried: ["a"] }, "no match", full, "no-node", "no match"],
    [{ tried: ["a"] }, undefined, full, "no-node", "b: no memory"],
    [{ tried: ["a"] }, undefined, [], "failed-everywhere", "it failed on every node"],
    [{}, undefined, [], "no-node", "no other node can run it"],
  ])("with %j, the error %s and the rejected nodes %j, the state is %s", (move, error, rejected, state, text) => {
    expect(whyNoMove({ ...DUE, ...move }, { error, rejected })).toEqual({ state, text: expect.stringContaining(text) });
  });
});
