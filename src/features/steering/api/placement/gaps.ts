/** Says what the tab "Placement" could not read, and what would help. */
import { undefinedOnError } from "../../../../agents/agent-error.js";
import type { NomadError } from "../../../../agents/nomad/api.js";
import { isCurrent, type NodeView } from "../../../../beacon/trust/node-view.js";
import type { RankStatus } from "../../ranks/rank-status.js";
import type { KnownJobs, NomadCache } from "./nomad-cache.js";

export const NO_LEADER_GAP =
  "Without a leader, this tab cannot tell where the databases are, or why jobs stay. " +
  "The moves are those that the last leader recorded. `hypercore cluster leader` says why none leads.";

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

/** Names the clients that can run allocations which no current record lists. Rejects with NomadError. */
export async function workloadGaps(nodes: readonly NodeView[], nomad: NomadCache): Promise<string[]> {
  const reporting = new Set(
    nodes.filter(isCurrent).map(({ state }) => state?.record.workloads && state.record.nomadNodeId),
  );
  const [first, ...others] = (await nomad.clients()).filter(({ id, isReady }) => isReady && !reporting.has(id));
  if (first === undefined) return [];
  const { name = first.id } = (await undefinedOnError("not-found", nomad.client(first.id))) ?? {};
  return [`No sidecar reports the allocations on ${name}${others.length === 0 ? "" : ` and ${others.length} more`}.`];
}

export function targetGaps(status: RankStatus | undefined): string[] {
  if (status?.targets === undefined || status.problem !== undefined) return [];
  return status.targets.length > 1
    ? [`Only the first of the policy's ${status.targets.length} databases is marked.`]
    : [];
}
