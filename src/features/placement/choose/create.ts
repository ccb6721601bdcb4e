import type { CallOptions } from "../../../agents/consul/api.js";
import type { Core } from "../../../feature.js";
import type { PlacementInputs } from "../inputs.js";
import { wasmObserver } from "./policy-telemetry.js";
import { storeUsed } from "./cluster-policy.js";
import { Decisions } from "./decisions.js";
import { PolicyQueries } from "./policy-queries.js";
import { PolicyRequests } from "./policy-requests.js";
import { serviceNodes } from "./service-nodes.js";
import { storedIn } from "./stored-records.js";

export type Policies = ReturnType<typeof createPolicies>;

export function createPolicies({ settings, runtime, agents, self, view }: Core, inputs: PlacementInputs) {
  const { logger } = runtime;
  const { metrics } = inputs;
  const { consul, nomad } = agents;
  const wasm = { observer: wasmObserver(metrics) };
  const own = inputs.clusterPolicy;
  storeUsed(settings.stateDir, own);
  if (own !== undefined) {
    logger.info(own.context, "cluster policy applies");
    for (const warning of own.warnings) logger.warn({ warning }, "a part of the cluster policy has no effect");
    self.problems.set("policy", own.fault);
  }
  const stored = storedIn(consul);
  const { stateDir } = settings;
  const parts = {
    ...runtime,
    metrics,
    consul,
    nomad,
    self,
    stateDir,
    clusterPolicy: own,
    wasm,
    stored,
    nodes: () => view.list(),
  };
  const decisions = new Decisions(parts);
  return {
    /** For placement. */
    parts: { ...parts, decisions },
    /** For the node record. */
    context: own?.context,
    /** For the gRPC service Policies. */
    service: {
      requests: new PolicyRequests({ ...parts, decisions }),
      stored,
      services: (names: readonly string[], options: CallOptions) => serviceNodes(consul, names, options),
      maySubmit: (token: string, signal: AbortSignal) => nomad.maySubmit(token, inputs.settings.jobDrivers, signal),
      clusterPolicy: () => own?.document,
    },
    queries: new PolicyQueries(parts),
    close: async () => own?.evaluator.close?.(),
  };
}
