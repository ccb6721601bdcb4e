import type { CallOptions } from "../../../agents/consul/api.js";
import type { SidecarContext } from "../../../sidecar/inputs.js";
import { wasmObserver } from "./policy-telemetry.js";
import type { ClusterView } from "../../../sidecar/view/cluster-view.js";
import { storeUsed } from "./cluster-policy.js";
import { Decisions } from "./decisions.js";
import { PolicyQueries } from "./policy-queries.js";
import { PolicyRequests } from "./policy-requests.js";
import { serviceNodes } from "./service-nodes.js";
import { storedIn } from "./stored-records.js";

export type Policies = ReturnType<typeof createPolicies>;

export function createPolicies({
  settings,
  inputs,
  runtime: base,
  agents,
  self,
  view,
}: SidecarContext & {
  view: ClusterView;
}) {
  const { logger } = base;
  const { consul, nomad } = agents;
  const wasm = { observer: wasmObserver(base.metrics) };
  const own = inputs.clusterPolicy;
  storeUsed(settings.stateDir, own);
  if (own !== undefined) {
    logger.info(own.context, "cluster policy applies");
    for (const warning of own.warnings) logger.warn({ warning }, "a part of the cluster policy has no effect");
    self.problems.set("policy", own.fault);
  }
  const stored = storedIn(consul);
  const { stateDir } = settings;
  const parts = { ...base, consul, nomad, self, stateDir, clusterPolicy: own, wasm, stored, nodes: () => view.list() };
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
      maySubmit: (token: string, signal: AbortSignal) => nomad.maySubmit(token, settings.placement.jobDrivers, signal),
      clusterPolicy: () => own?.document,
    },
    queries: new PolicyQueries(parts),
    close: async () => own?.evaluator.close?.(),
  };
}
