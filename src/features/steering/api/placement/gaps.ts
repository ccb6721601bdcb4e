/** Says what the tab "Placement" could not read, and what would help. */
import type { NomadError } from "../../../../agents/nomad/api.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import type { ClientRank } from "../../explain/ranked-job.js";
import type { RankStatus } from "../../ranks/rank-status.js";
import type { KnownJobs } from "./nomad-cache.js";

export function nomadGap(what: string, permission: string, { code }: NomadError): string {
  return code === "permission"
    ? `To show ${what}, NOMAD_TOKEN needs ${permission}.`
    : `Cannot read ${what} from Nomad at NOMAD_ADDR (${code}).`;
}

export function jobGaps({ jobs, unread, error }: KnownJobs): string[] {
  const count = unread === 1 ? "1 job" : `${unread} jobs`;
  if (error !== undefined) return [nomadGap(jobs ? count : "the jobs", "list-jobs and read-job", error)];
  return unread === 0 ? [] : [`The latest version of ${count} has not been read yet.`];
}

export function workloadGaps(nodes: readonly NodeView[], clients: readonly ClientRank[]): string[] {
  const reporting = new Set(nodes.map(({ state }) => state?.record.workloads && state.record.nomadNodeId));
  const [first, ...others] = clients.filter(({ id }) => !reporting.has(id));
  if (first === undefined) return [];
  const more = others.length === 0 ? "" : ` and ${others.length} more`;
  return [`No sidecar reports the allocations on ${first.name ?? first.id}${more}.`];
}

export function targetGaps(selectors: readonly string[], status: RankStatus | undefined): string[] {
  if (selectors.length === 0 || status?.targets === undefined || status.problem !== undefined) return [];
  return status.targets.length > 1
    ? [`Only the first of the policy's ${status.targets.length} targets is marked.`]
    : [];
}
