/** Handles the PROOF_VERIFY event, the only API call of the run records feature. */
import { status } from "@grpc/grpc-js";
import { CallError } from "../../api/server/calls.js";
import { eventHandler } from "../../api/server/event-calls.js";
import type { FeatureCalls } from "../../api/server/feature-calls.js";
import { cluster } from "../../proto/messages.js";
import { ProofCheckError, type RunRecordChecker } from "./run-record-checker.js";

/** Returns the handler of PROOF_VERIFY, which says whether a hash is that of a workload's newest run record. */
export function runRecordCalls(checks: RunRecordChecker): FeatureCalls {
  const verify = eventHandler(
    cluster.services.api.ClusterEvent.PROOF_VERIFY,
    ["ProofVerification", "ProofVerification"],
    async ({ workload_id, proof_hash }) => {
      if (workload_id === "") throw new CallError("workload_id is missing");
      if (!/^[0-9a-f]{64}$/i.test(proof_hash)) throw new CallError("proof_hash is not 64 hex digits");
      const { newest, registryHash } = await checks.check(workload_id, proof_hash);
      return { workload_id, proof_hash, verification_result: newest, beacon_registry_hash: registryHash };
    },
  );
  return {
    events: [verify],
    statusOf: (error) =>
      error instanceof ProofCheckError ? { code: status.NOT_FOUND, details: error.message } : undefined,
  };
}
