/** Declares the metrics of run records and traffic reports. They exist even while the feature is off. */
import type { Registry } from "prom-client";
import { metricFactories } from "../../runtime/telemetry/metric-factories.js";

const VERIFICATION_RESULTS = ["newest", "not-newest", "not-found"] as const;
const JOB_LABELS = ["namespace", "nomad_job", "destination"];

export type RunRecordMetrics = ReturnType<typeof createRunRecordMetrics>;

export function createRunRecordMetrics(registry: Registry) {
  const { counter, countBy, gauge, histogram } = metricFactories(registry);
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
    trafficMetered: gauge(
      "hypercore_ibrl_traffic_metered",
      "1 while the sidecar counts the network traffic of Nomad allocations, and 0 if counting is turned on but " +
        "does not work. There is no sample with --traffic-meter off.",
    ),
    trafficBytes: countBy(
      "hypercore_ibrl_carried_bytes_total",
      "Network traffic of this node's Nomad allocations, by direction: received by the allocations (in) or sent " +
        "by them (out).",
      "direction",
      ["in", "out"],
    ),
    jobBytes: counter(
      "hypercore_ibrl_traffic_bytes_total",
      "Network traffic of this node by job and destination. Traffic of no job is under (remainder). Beyond 200 " +
        "pairs of a job and a destination, jobs are summed under (other).",
      ...JOB_LABELS,
      "direction",
      "price_set",
    ),
    jobCost: counter(
      "hypercore_ibrl_traffic_cost_dollars_total",
      "Cost of this node's traffic in US dollars. Traffic without a set price adds nothing.",
      ...JOB_LABELS,
    ),
  };
}
