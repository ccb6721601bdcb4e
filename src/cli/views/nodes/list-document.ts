/** Builds the JSON output of `cluster list` (schemas/cluster-list.schema.json), by the conventions of documents.ts. */
import type { DependencyOutage, NodeView } from "../../../beacon/trust/node-view.js";
import { workloadName } from "../../../beacon/records/workload-name.js";
import { nodeDisplayValues } from "../../terminal/figures.js";
import { pick, undefinedToNull } from "../../terminal/printable.js";
import { nodeIdentityJson } from "./documents.js";
import { documentHeader } from "./outages.js";
import type { NotRunningWorkloads } from "./workload-listing.js";

export function listDocument(
  nodes: readonly NodeView[],
  silent: readonly DependencyOutage[] = [],
  notRunning?: NotRunningWorkloads,
) {
  return {
    ...documentHeader(silent),
    nodes: nodes.map(listNodeJson),
    /** Lists the workloads placed by IBRL that are failed, lost, starting or waiting. It is null if unknown. */
    notRunning: undefinedToNull(
      typeof notRunning === "string"
        ? undefined
        : notRunning?.map((one) => ({
            id: one.id,
            name: one.name ?? one.id,
            ...pick(one, "status", "node", "sinceMs", "reason", "exitCode", "decisionId"),
          })),
    ),
  };
}

function listNodeJson(view: NodeView) {
  return {
    ...nodeIdentityJson(view),
    workloads: undefinedToNull(
      nodeDisplayValues(view).workloads?.map((workload) => ({
        id: workload.id,
        /** The display name is the name given by the user, or else the image or command, or else the Nomad job. */
        name: workloadName(workload),
        ...pick(workload, "job", "namespace", "taskGroup", "status", "createdAtMs"),
      })),
    ),
  };
}
