/** Defines the metrics of policies and of the election. They are registered even while the feature is off. */
import type { Registry } from "prom-client";
import { RULE_KINDS } from "../../policy/evaluate/rules.js";
import type { WasmFault, WasmHostObserver } from "../../policy/wasm/wasm-host.js";
import { keysOf, metricFactories } from "../../runtime/telemetry/metric-factories.js";

/** The result is `failed` if the policy could not be evaluated. */
const EVALUATION_RESULTS = ["match", "no-match", "failed"] as const;
const WASM_FAULTS = keysOf<WasmFault>({ refused: 0, "no-start": 0, deadline: 0, trap: 0, "bad-answer": 0 });

export type PlacementMetrics = ReturnType<typeof createPlacementMetrics>;

export function createPlacementMetrics(registry: Registry) {
  const { counter, countBy, gauge, histogram } = metricFactories(registry);
  const wasmTime = histogram("hypercore_ibrl_policy_wasm_seconds", "Duration of one call to a WebAssembly policy.");
  const countWasmFault = countBy(
    "hypercore_ibrl_policy_wasm_faults_total",
    "Calls to a WebAssembly policy that returned no valid result, by kind of failure.",
    "fault",
    WASM_FAULTS,
  );
  const wasmKills = counter(
    "hypercore_ibrl_policy_wasm_kills_total",
    "Calls to a WebAssembly policy that the sidecar terminated because they exceeded their time limit.",
  );
  return {
    placementLeader: gauge(
      "hypercore_ibrl_placement_leader",
      "1 while this sidecar is the placement leader, which moves workloads, and otherwise 0. There is no sample " +
        "without --enable-placement.",
    ),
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
    wasmObserver: {
      evaluated: (elapsedMs, fault) => {
        wasmTime.observe(elapsedMs / 1_000);
        if (fault !== undefined) countWasmFault(fault);
      },
      killed: () => wasmKills.inc(),
    } satisfies WasmHostObserver,
  };
}
