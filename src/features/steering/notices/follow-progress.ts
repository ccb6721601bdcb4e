/** Says how far the jobs that follow some policies have come toward their target, by where their allocations run. */
import { hash } from "node:crypto";
import { isRefusal } from "../../../agents/nomad/api.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Clock } from "../../../runtime/clock.js";
import { isConsidered, policiesOf, reasonNotToFollow } from "../planner/jobs/movable-groups.js";
import { reasonNotNear } from "../planner/jobs/nearness.js";
import { hasSideSpread } from "../planner/jobs/rendered-blocks.js";
import type { MovePlanner } from "../planner/move-planner.js";
import { isOptional, isUrgent } from "../planner/goals.js";
import { hasTurn } from "../planner/stay-rules.js";
import type { Ledger } from "../ledger.js";
import type { Stay } from "../moves/stay.js";
import { classOf, isWellPlaced, stayText } from "../moves/stay-reason.js";
import { isGood, RANK, type RankedClient } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import { countNear, type NearCount, nearClientsOf } from "../sites/true-sides.js";

export interface FollowProgressDeps {
  planner: Pick<MovePlanner, "jobs" | "stays" | "limit">;
  nomad: Pick<NomadSteering, "allocations">;
  /** Returns undefined while the leader's view of the ranks is stale. */
  clients: () => readonly RankedClient[] | undefined;
  targetOf: (policy: string) => TargetState | undefined;
  clock: Pick<Clock, "nowMs">;
}

export interface JobProgress extends JobName {
  /** A job is `unchecked` while other moves keep the leader from looking at it, or while its ranks are changing. */
  state: "placed" | "unchecked" | "moving" | "stuck";
  /** The reason why the job is not in its place, or may not be. */
  reason?: string;
  /** True if an allocation waits for the end of an operator's pause. */
  isPaused: boolean;
  /** True while the replacement of a moved allocation has failed. */
  hasFailed?: boolean;
  /** A hash of the clients of the job's following groups. A task that restarts does not change it. */
  places: string;
  /** One entry for each following group. It is undefined if no client is known to be near, or none to be far. */
  near: (NearCount | undefined)[];
}

export interface ProgressQuery {
  names: readonly JobName[];
  policies: readonly string[];
  ledger: Ledger;
}

/** What is known of one job. `groups` has those that follow one of the policies. */
interface Facts {
  job: MovableJob;
  groups: ReadonlyMap<string, MovableGroup>;
  /** The IDs of the clients near the target of the group's policy. */
  nearClients: (group: MovableGroup) => ReadonlySet<string> | undefined;
  running: readonly GroupAllocation[];
  stays: readonly Stay[];
  clients: readonly RankedClient[];
  ledger: Ledger;
}

/** Returns true if the group's blocks ask for a better rank than the allocation has. An uneven spread does not count. */
function lagsBehind({ goal, reason }: Stay): boolean {
  return isUrgent(goal) && !isWellPlaced(reason) && reason.code !== "ranks-not-preferred";
}

/** A client that is only more expensive is no reason to wake anyone. `target` is that of the stay's policy. */
export function isMisplaced(stay: Stay, target: TargetState | undefined): boolean {
  return lagsBehind(stay) && (stay.isOnFaultyNode === true || target?.isNear === true);
}

/**
 * Makes one request for each job that follows, unless that is in a dry run. Returns undefined while a target or the ranks
 * are unknown. Rejects with NomadError if Nomad does not respond.
 */
export async function readFollowProgress(
  deps: FollowProgressDeps,
  { names, policies, ledger }: ProgressQuery,
  signal: AbortSignal,
): Promise<JobProgress[] | undefined> {
  const { planner, nomad, targetOf } = deps;
  const clients = deps.clients();
  if (clients === undefined || policies.some((one) => targetOf(one) === undefined)) return undefined;
  const staysByJob = groupByKey(planner.stays(), jobKey);
  const follows = (group: MovableGroup) =>
    group.followsRanks && policiesOf(group).some((one) => policies.includes(one));
  const nearClients = (group: MovableGroup) => nearClientsOf(targetOf(policiesOf(group)[0] ?? "")?.sides);
  const all: JobProgress[] = [];
  for (const name of names) {
    try {
      const job = await planner.jobs.get(name, [], signal);
      const groups = new Map([...job.groups].filter(([, group]) => follows(group)));
      if (groups.size === 0) continue;
      const allocations = await nomad.allocations(name, { signal });
      const live = allocations.filter((one) => one.isLive && groups.has(one.group));
      const running = live.filter(({ status }) => status === "running");
      // A moved allocation keeps its stay until the job's next check, which other jobs' moves can put off for long.
      const isLive = ({ allocationId }: Stay) => live.some(({ id }) => id === allocationId);
      const stays = staysByJob.get(jobKey(name))?.filter(isLive) ?? [];
      const progress = progressOf({ job, groups, nearClients, running, stays, clients, ledger }, deps);
      const isPaused = stays.some((stay) => lagsBehind(stay) && stay.reason.code === "paused");
      const near = [...groups].map(([groupName, group]) => {
        const ids = nearClients(group);
        const members = live.filter((one) => one.group === groupName);
        return ids && countNear(members, group.count, ({ clientId }) => ids.has(clientId));
      });
      all.push({ ...name, ...progress, isPaused, places: hashOf(live), near });
    } catch (error) {
      if (!isRefusal(error)) throw error;
    }
  }
  return all;
}

function progressOf(facts: Facts, deps: FollowProgressDeps): Pick<JobProgress, "state" | "reason" | "hasFailed"> {
  const { job, groups, ledger } = facts;
  const nowMs = deps.clock.nowMs();
  const moves = ledger.moves.filter(
    (move) => jobKey(move) === jobKey(job) && groups.has(move.group) && !isOptional(move.goal),
  );
  if (moves.some(({ hasFailed }) => hasFailed))
    return { state: "stuck", reason: "The replacement of a moved allocation has failed.", hasFailed: true };
  if (moves.length > 0) return { state: "moving", reason: "The replacement of a moved allocation is not healthy yet." };
  const lagging = facts.stays.filter(lagsBehind);
  const waiting = lagging.find(({ reason }) => classOf(reason.code) === "transient");
  const stay = waiting ?? lagging[0];
  if (stay !== undefined) {
    const isUndecided = lagging.every(({ reason }) => reason.code === "ranks-changing");
    return { state: isUndecided ? "unchecked" : waiting ? "moving" : "stuck", reason: stayText(stay.reason, nowMs) };
  }
  for (const [name, group] of groups) {
    const reason = reasonAway(name, group, facts);
    if (reason === undefined) continue;
    // A group that its job file ties down has no stays, wherever it runs.
    const tie = isConsidered(job, group) ? undefined : reasonNotToFollow(job, group);
    if (tie !== undefined) return { state: "stuck", reason: stayText(tie, nowMs) };
    return { state: hasTurn(job, ledger, deps.planner.limit.value, nowMs) ? "stuck" : "unchecked", reason };
  }
  return { state: "placed" };
}

function reasonAway(name: string, group: MovableGroup, { nearClients, running, stays, clients }: Facts) {
  const [policy = ""] = policiesOf(group);
  const near = nearClients(group);
  const isSpread = hasSideSpread(group);
  const rankOf = (id: string) => clients.find((one) => one.id === id)?.ranks.get(policy) ?? RANK.noData;
  // If all clients are on one side, only their ranks tell them apart. A spread treats all good ranks alike.
  const isNear = (id: string) => near?.has(id) ?? (isSpread ? isGood(rankOf(id)) : rankOf(id) === RANK.best);
  const members = running
    .filter((one) => one.group === name)
    .map(({ id, clientId }) => ({
      isNear: isNear(clientId),
      isUnranked: rankOf(clientId) === RANK.noData,
      stayCode: stays.find(({ allocationId }) => allocationId === id)?.reason.code,
    }));
  const hasNearClient = clients.some((one) => one.isSchedulable && isGood(one.ranks.get(policy)) && isNear(one.id));
  return reasonNotNear({ count: group.count, hasSideSpread: isSpread, members, hasNearClient })?.text;
}

function hashOf(allocations: readonly GroupAllocation[]): string {
  const places = allocations.map(({ group, clientId }) => `${group} ${clientId}`).sort();
  return hash("sha256", places.join()).slice(0, 8);
}
