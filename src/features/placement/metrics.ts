/** Defines the metrics of policies and placement. They are registered even while the feature is off. */
import type { Registry } from "prom-client";
import type { DownWorkload } from "../../beacon/records/codecs/state-codec.js";
import { RULE_KINDS } from "../../policy/evaluate/rules.js";
import type { WasmFault } from "../../policy/wasm/wasm-host.js";
import { keysOf, metricFactories } from "../../runtime/telemetry/metric-factories.js";

/** A workload moves for one of these causes. */
const MOVE_CAUSES = ["failed", "stopped", "unplaced", "node-left", "node-failed", "policy", "rebalance"] as const;
export type MoveCause = (typeof MOVE_CAUSES)[number];

/**
 * A workload that should move but cannot is in one of these states. In `may-live`, its old allocation might still be
 * running. That state and `moved-too-often` need an operator.
 */
export const STUCK_STATES = ["moved-too-often", "may-live", "no-node"] as const;

/** The result is `failed` if the policy could not be evaluated. */
const EVALUATION_RESULTS = ["match", "no-match", "failed"] as const;
const WASM_FAULTS = keysOf<WasmFault>({ refused: 0, "no-start": 0, deadline: 0, trap: 0, "bad-answer": 0 });

export type PlacementMetrics = ReturnType<typeof createPlacementMetrics>;

export function createPlacementMetrics(registry: Registry) {
  const { counter, countBy, gauge, gaugeBy, histogram } = metricFactories(registry);
  const stuck = gaugeBy(
    "hypercore_ibrl_workloads_stuck",
    "Number of workloads that need to move but cannot, by state. With moved-too-often, the workload keeps " +
      "failing and needs an operator. With may-live, its old allocation may still be running, which also needs " +
      "an operator. With no-node, no node can run the workload. Only the placement leader exports this metric.",
    "state",
  );
  const down = gaugeBy(
    "hypercore_ibrl_workload_down_seconds",
    "Time for which a placed workload has not run although it should, for the 10 that have been down longest. The " +
      "placement leader exports this metric. Without a leader, every sidecar with --enable-placement does.",
    "id",
    "workload",
    "reason",
  );
  const ranksCurrent = gaugeBy(
    "hypercore_ibrl_ranks_current",
    "1 while the ranks of a policy in --nomad-policies are kept up to date, and otherwise 0. Only the placement " +
      "leader exports this metric.",
    "policy",
  );
  return {
    policyEvaluation: countBy(
      "hypercore_ibrl_policy_evaluations_total",
      "Placement decisions that this sidecar computed, by result: a node matched the policy (match), no node " +
        "matched (no-match), or the policy could not be evaluated (failed).",
      "result",
      EVALUATION_RESULTS,
    ),
    policyViolation: countBy(
      "hypercore_ibrl_policy_violations_total",
      "Nodes that violated a policy rule in this sidecar's placement decisions, by rule. A node that violates " +
        "both the cluster policy and the workload's policy is counted twice.",
      "rule",
      RULE_KINDS,
    ),
    policyDecision: histogram(
      "hypercore_ibrl_policy_decision_seconds",
      "Time to compute a placement decision, excluding the time to read its inputs and to store it.",
    ),
    policyWasm: histogram("hypercore_ibrl_policy_wasm_seconds", "Duration of one call to a WebAssembly policy."),
    policyWasmFault: countBy(
      "hypercore_ibrl_policy_wasm_faults_total",
      "Calls to a WebAssembly policy that returned no valid result, by kind of failure.",
      "fault",
      WASM_FAULTS,
    ),
    policyWasmKills: counter(
      "hypercore_ibrl_policy_wasm_kills_total",
      "Calls to a WebAssembly policy that the sidecar terminated because they exceeded their time limit.",
    ),
    placementLeader: gauge(
      "hypercore_ibrl_placement_leader",
      "1 while this sidecar is the placement leader, which moves workloads, and otherwise 0. There is no sample " +
        "without --enable-placement.",
    ),
    rankWrites: counter("hypercore_ibrl_rank_writes_total", "Changes of a Nomad client's ranks by this sidecar."),
    setRanksCurrent: (byPolicy: ReadonlyMap<string, boolean>) => {
      ranksCurrent.reset();
      for (const [policy, isCurrent] of byPolicy) ranksCurrent.set({ policy }, Number(isCurrent));
    },
    workloadMoved: countBy(
      "hypercore_ibrl_workload_moves_total",
      "Workloads that this sidecar moved to another node, by cause of the move.",
      "cause",
      MOVE_CAUSES,
    ),
    setDown: (workloads: readonly DownWorkload[], nowMs: number) => {
      down.reset();
      for (const { id, name, reason, sinceMs } of workloads)
        down.set({ id, workload: name, reason }, (nowMs - sinceMs) / 1_000);
    },
    /**
     * Passing undefined removes the gauge's values, because only the placement leader knows how many workloads are
     * stuck.
     */
    setStuck: (counts: Readonly<Record<(typeof STUCK_STATES)[number], number>> | undefined) => {
      stuck.reset();
      if (counts !== undefined) for (const state of STUCK_STATES) stuck.set({ state }, counts[state]);
    },
  };
}
