/** Gives the groups their rows and allocations. The rows come from the reader and the rules of `cluster explain`. */
import { setImmediate } from "node:timers/promises";
import { jobKey } from "../../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import { groupBy } from "../../../../base/group-by.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import { failedMoveOf } from "../../explain/following.js";
import { groupLabel } from "../../explain/group-summary.js";
import { type ExplanationInputs, explainJob, type GroupExplanation } from "../../explain/job-explanation.js";
import { type ClusterFacts, RankedJobReader } from "../../explain/job-reader.js";
import type { LeaderState } from "../../explain/leader-state.js";
import type { RankedGroup, RankedJob } from "../../explain/ranked-job.js";
import { moveStateOf, wouldGainFromMove } from "../../explain/row/row.js";
import { jobText } from "../../moves/move-step.js";
import { type AllocationFinder, groupKey, type GroupName, type LocatedAllocation } from "./allocations.js";
import type { PageRow } from "./fields.js";
import type { NomadCache } from "./nomad-cache.js";
import { withRemedy } from "./remedies.js";

export interface ShownGroup {
  name: GroupName;
  row: PageRow;
  allocations: LocatedAllocation[];
}

/** Adds the signed allocations to the jobs, and reads no health. Rejects with NomadError. */
export async function completeJobs(
  jobs: readonly MovableJob[],
  cache: NomadCache,
  facts: ClusterFacts,
  allocationsOf: AllocationFinder,
): Promise<RankedJob[]> {
  const reader = new RankedJobReader(cache.readerDeps(), facts);
  const completed = [];
  for (const job of jobs) {
    const live = [...job.groups.keys()].flatMap((group) =>
      allocationsOf({ ...job, group })
        .filter(isLive)
        .map((one) => asListedByNomad(one, group, job.version)),
    );
    const deploying = (await cache.deployments()).get(jobKey(job));
    // The balance of 200 jobs on 300 clients takes half a second, which must neither recur at each poll nor block the sidecar.
    const complete = () => setImmediate().then(() => reader.complete(job, live, deploying));
    completed.push(await cache.derived([jobKey(job), ...live.map(({ id }) => id)].join(), complete));
  }
  return completed;
}

function isLive({ state, clientId }: LocatedAllocation): boolean {
  return state === "leaving" ? clientId !== undefined : state !== "failed" && state !== "unknown";
}

/** A signed workload has no version, so only the leader can report a failed update. */
function asListedByNomad(
  { id, node, clientId = "" }: LocatedAllocation,
  group: string,
  jobVersion: number,
): GroupAllocation {
  const unsigned = { name: id, createIndex: 0, tasks: new Map() };
  return { id, clientId, clientName: node, group, jobVersion, status: "running", isLive: true, ...unsigned };
}

/** `isPartial` is true if some clients do not report their allocations. */
export function groupsOf(
  job: RankedJob,
  inputs: ExplanationInputs,
  allocationsOf: AllocationFinder,
  isPartial: boolean,
): ShownGroup[] {
  const isUncounted = ({ copies, count = 0 }: RankedGroup) => isPartial && copies.length < count;
  const uncounted = new Set(job.groups.filter(isUncounted).map(({ name }) => name));
  // Without a balance of its own, a group gets the one that the leader reports.
  const withoutCount = (group: RankedGroup) => {
    const { balance: _, ...rest } = group;
    return { ...rest, problems: [] };
  };
  const groups = job.groups.map((group) => (isUncounted(group) ? withoutCount(group) : group));
  const explained = explainJob({ ...job, groups }, inputs);
  return explained.groups.filter(isShown).map(({ group, policy, places, balance, nearness, state }) => {
    const name = { namespace: job.namespace, jobId: job.jobId, group };
    const row = {
      label: groupLabel(explained, { group }),
      policy,
      places,
      balance,
      nearness,
      isUneven: wouldGainFromMove(balance) && state?.code !== "off",
      state: withRemedy(state, name, policy),
    };
    return {
      name,
      row: uncounted.has(group) ? withUnknownCounts(row) : row,
      allocations: allocationsOf(name),
    };
  });
}

/** A job can have other groups besides those that IBRL may move, or that the selection skips. */
function isShown({ policy, rebalances, balance, state }: GroupExplanation): boolean {
  const isSkipped = state?.code === "not-selected" && state.reason !== undefined && balance !== null;
  return policy !== null || rebalances !== null || state?.code === "blocked" || isSkipped;
}

/** The leader's reason can be stored under an allocation that no sidecar reports, so its absence proves nothing. */
function withUnknownCounts(row: PageRow): PageRow {
  const { nearness, state } = row;
  return {
    ...row,
    places: null,
    nearness: nearness && { ...nearness, count: null },
    state: state?.code === "idle" ? { ...state, code: "unknown" } : state,
  };
}

/** The fallback if Nomad cannot be read. The ledger knows only the groups that move or have a reason to stay. */
export function groupsInLedger(
  nodes: readonly NodeView[],
  { inputs }: LeaderState,
  allocationsOf: AllocationFinder,
): ShownGroup[] {
  const workloads = new Map(nodes.flatMap(({ state }) => state?.record.workloads ?? []).map((one) => [one.id, one]));
  const staying = inputs.stays.flatMap((stay) => {
    const one = workloads.get(stay.allocationId);
    return one === undefined ? [] : { namespace: one.namespace, jobId: one.job, group: one.taskGroup, stay };
  });
  const moving = [...inputs.moves, ...inputs.repairs].map(({ namespace, jobId, group }) => ({
    namespace,
    jobId,
    group,
    stay: undefined,
  }));
  return groupBy([...moving, ...staying], groupKey).map((entries) => {
    const [name] = entries;
    const stays = entries.flatMap(({ stay }) => stay ?? []);
    const facts = { stays, isMoving: stays.length < entries.length, isPaused: inputs.pauses.length > 0, balance: null };
    const failure = failedMoveOf(name, inputs) && { code: "move-failed", text: "" };
    const state = withRemedy(moveStateOf({ mode: "true", failure, ...facts }), name);
    const row = {
      label: jobText(name),
      policy: null,
      places: null,
      balance: "unknown",
      isUneven: false,
      nearness: null,
      state,
    } as const;
    return { name, row, allocations: allocationsOf(name) };
  });
}
