/** Declares the metrics of run records. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

const VERIFICATION_RESULTS = ["newest", "not-newest", "not-found"] as const;

export type RunRecordMetrics = ReturnType<typeof createRunRecordMetrics>;

export function createRunRecordMetrics(registry: Registry) {
  const { countBy, histogram } = metricFactories(registry);
  const proofVerifications = countBy(
    "hypercore_ibrl_proof_verifications_total",
    "Requests to verify the hash of a workload's run record (PROOF_VERIFY), by result. The hash is either " +
      "that of the newest entry (newest) or not (not-newest), or no trusted node runs the workload (not-found).",
    "result",
    VERIFICATION_RESULTS,
  );
  const proofVerificationTime = histogram(
    "hypercore_ibrl_proof_verification_seconds",
    "Time to handle a request to verify the hash of a run record (PROOF_VERIFY).",
  );
  return {
    runRecordWriteTime: histogram(
      "hypercore_ibrl_proof_generation_seconds",
      "Time to create and store one entry of a run record.",
    ),
    proofVerified: (result: (typeof VERIFICATION_RESULTS)[number], elapsedMs: number) => {
      proofVerifications(result);
      proofVerificationTime.observe(elapsedMs / 1_000);
    },
  };
}
