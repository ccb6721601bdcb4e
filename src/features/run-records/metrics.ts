/** Declares the metrics of run records and traffic reports. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricsIn } from "../../runtime/metric-factories.js";

const VERIFICATION_RESULTS = ["newest", "not-newest", "not-found"] as const;

export type RunRecordMetrics = ReturnType<typeof createRunRecordMetrics>;

export function createRunRecordMetrics(registry: Registry) {
  const { countBy, gauge, histogram } = metricsIn(registry);
  const proofVerifications = countBy(
    "hypercore_ibrl_proof_verifications_total",
    "PROOF_VERIFY requests, by result (newest, not-newest, not-found).",
    "result",
    VERIFICATION_RESULTS,
  );
  const proofVerificationTime = histogram(
    "hypercore_ibrl_proof_verification_seconds",
    "Time of a PROOF_VERIFY request.",
  );
  return {
    runRecordWriteTime: histogram(
      "hypercore_ibrl_proof_generation_seconds",
      "Time to make and store an entry of a run record.",
    ),
    proofVerified: (result: (typeof VERIFICATION_RESULTS)[number], elapsedMs: number) => {
      proofVerifications(result);
      proofVerificationTime.observe(elapsedMs / 1_000);
    },
    trafficMetered: gauge(
      "hypercore_ibrl_traffic_metered",
      "1 while the traffic of allocations is counted, 0 if it cannot be; no sample if it is off.",
    ),
    trafficBytes: countBy(
      "hypercore_ibrl_carried_bytes_total",
      "Network traffic of this node's Nomad allocations: to them (in) and from them (out).",
      "direction",
      ["in", "out"],
    ),
  };
}
