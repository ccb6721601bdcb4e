/** Defines the metrics of policies and placement. They are registered even while the feature is off. */
import type { Registry } from "prom-client";
import { RULE_KINDS } from "../../policy/evaluate/rules.js";
import type { WasmFault } from "../../policy/wasm/wasm-host.js";
import { keysOf, metricsIn } from "../../runtime/metric-factories.js";

/** A workload moves for one of these causes. */
const MOVE_CAUSES = ["failed", "stopped", "unplaced", "node-left", "node-failed", "policy", "rebalance"] as const;
export type MoveCause = (typeof MOVE_CAUSES)[number];

/**
 * A workload that should move and does not is in one of these states. In `may-live`, its old allocation may still run.
 * That state and `moved-too-often` need an operator.
 */
export const STUCK_STATES = ["moved-too-often", "may-live", "no-node"] as const;

/** The result is `failed` if the policy could not be evaluated. */
const EVALUATION_RESULTS = ["match", "no-match", "failed"] as const;
const WASM_FAULTS = keysOf<WasmFault>({ refused: 0, "no-start": 0, deadline: 0, trap: 0, "bad-answer": 0 });

export type PlacementMetrics = ReturnType<typeof createPlacementMetrics>;

export function createPlacementMetrics(registry: Registry) {
  const { counter, countBy, gauge, gaugeBy, histogram } = metricsIn(registry);
  const stuck = gaugeBy(
    "hypercore_ibrl_workloads_stuck",
    "Workloads that should move and do not, by state (moved-too-often and may-live, whose old copy may still run, need " +
      "an operator; no-node: no node can run it). Only from the sidecar that moves workloads.",
    "state",
  );
  return {
    policyEvaluation: countBy(
      "hypercore_ibrl_policy_evaluations_total",
      "Decisions by policy, by result (match, no-match, failed).",
      "result",
      EVALUATION_RESULTS,
    ),
    policyViolation: countBy(
      "hypercore_ibrl_policy_violations_total",
      "Nodes that broke a rule in these decisions, by rule; each policy counts.",
      "rule",
      RULE_KINDS,
    ),
    policyDecision: histogram(
      "hypercore_ibrl_policy_decision_seconds",
      "Time to compute a decision, without reading and writing.",
    ),
    policyWasm: histogram("hypercore_ibrl_policy_wasm_seconds", "Time of one call of a WebAssembly policy."),
    policyWasmFault: countBy(
      "hypercore_ibrl_policy_wasm_faults_total",
      "Calls of a WebAssembly policy that gave no result, by fault.",
      "fault",
      WASM_FAULTS,
    ),
    policyWasmKills: counter(
      "hypercore_ibrl_policy_wasm_kills_total",
      "WebAssembly policies that were stopped at their deadline.",
    ),
    placementLeader: gauge(
      "hypercore_ibrl_placement_leader",
      "1 while this sidecar is the one that moves workloads; no sample without --enable-placement.",
    ),
    workloadMoved: countBy(
      "hypercore_ibrl_workload_moves_total",
      "Workloads that this sidecar moved to another node, by cause.",
      "cause",
      MOVE_CAUSES,
    ),
    /** With undefined the samples are removed, because only the leader knows them. */
    setStuck: (counts: Readonly<Record<(typeof STUCK_STATES)[number], number>> | undefined) => {
      stuck.reset();
      if (counts !== undefined) for (const state of STUCK_STATES) stuck.set({ state }, counts[state]);
    },
  };
}
