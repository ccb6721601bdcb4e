/** Builds the parts of placement that evaluate and store policies. */
import type { Core } from "../../feature.js";
import type { PolicyService } from "./api/policy-calls.js";
import { storeClusterPolicyHash } from "./policies/last-policy-hash.js";
import type { PlacementConfig } from "./config.js";
import { Decisions } from "./policies/decisions.js";
import { PolicyQueries } from "./policies/policy-queries.js";
import { PolicyRequestHandler } from "./policies/policy-requests.js";
import { targetSourceOf } from "./targets/read-targets.js";
import { storedRecordsInConsul } from "./stored-records.js";

/**
 * Builds the components that evaluate and store policies. It also logs the cluster policy, and records in the state
 * directory that the sidecar has started with that policy. The components also run without --enable-placement.
 */
export function createPolicyComponents({ settings, runtime, agents, self, view }: Core, inputs: PlacementConfig) {
  const { stateDir } = settings;
  const { clock, logger } = runtime;
  const { consul, nomad } = agents;
  const { userJobs } = nomad;
  const { metrics, clusterPolicy } = inputs;
  storeClusterPolicyHash(stateDir, clusterPolicy);
  if (clusterPolicy !== undefined) {
    logger.info(clusterPolicy.context, "cluster policy applies");
    for (const warning of clusterPolicy.warnings)
      logger.warn({ warning }, "a part of the cluster policy has no effect");
    self.problems.set("policy", clusterPolicy.fault);
  }
  const nodes = () => view.list();
  const wasm = { observer: metrics.wasmObserver };
  const stored = storedRecordsInConsul(consul);
  const targets = targetSourceOf({ consul, userJobs });
  const decisions = new Decisions({ consul, nomad, targets, self, stateDir, clusterPolicy, clock, metrics, logger });
  return {
    decisions,
    stored,
    wasm,
    service: {
      requests: new PolicyRequestHandler({ consul, decisions, self, nodes, clock, wasm }),
      stored,
      services: targets.services,
      maySubmit: (token, signal) => nomad.maySubmit(token, inputs.settings.jobDrivers, signal),
      clusterPolicy: () => clusterPolicy?.document,
    } satisfies Omit<PolicyService, "rankedJob" | "removePolicy">,
    queries: new PolicyQueries({ clusterPolicy, nodes, stored }),
  };
}
