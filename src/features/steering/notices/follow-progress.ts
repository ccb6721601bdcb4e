/** Says how far the jobs that follow some policies have come toward their target. */
import { isRefusal } from "../../../agents/nomad/api.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Clock } from "../../../runtime/clock.js";
import { isConsidered, policiesOf, reasonNotToFollow } from "../planner/jobs/movable-groups.js";
import type { MovePlanner } from "../planner/move-planner.js";
import { isUrgent } from "../planner/goals.js";
import { hasTurn } from "../planner/stay-rules.js";
import type { AllocationMove, Ledger } from "../ledger.js";
import type { Stay } from "../moves/stay.js";
import { classOf, isWellPlaced, stayText } from "../moves/stay-reason.js";
import type { TargetState } from "../ranks/target-moves.js";

export interface FollowProgressDeps {
  planner: Pick<MovePlanner, "jobs" | "stays" | "limit">;
  clock: Pick<Clock, "nowMs">;
}

export interface JobProgress extends JobName {
  /** A job is `unchecked` while other moves keep the leader from looking at it, or while its ranks are changing. */
  state: "placed" | "unchecked" | "moving" | "stuck";
  /** The reason why the job is not in its place, or may not be. */
  reason?: string;
}

/** Returns true if the group's blocks ask for a better rank than the allocation has. An uneven spread does not count. */
function lagsBehind({ goal, reason }: Stay): boolean {
  return isUrgent(goal) && !isWellPlaced(reason) && reason.code !== "ranks-not-preferred";
}

/** A client that is only more expensive is no reason to wake anyone. `target` is that of the stay's policy. */
export function isMisplaced(stay: Stay, target: TargetState | undefined): boolean {
  return lagsBehind(stay) && (stay.isOnFaultyNode === true || target?.isNear === true);
}

/** Leaves out the groups in a dry run. Rejects with NomadError if Nomad does not respond. */
export async function readFollowProgress(
  deps: FollowProgressDeps,
  policies: readonly string[],
  ledger: Ledger,
  signal: AbortSignal,
): Promise<JobProgress[]> {
  const { planner } = deps;
  const lagging = planner.stays().filter((stay) => lagsBehind(stay) && policies.includes(stay.policy ?? ""));
  const staysByJob = groupByKey(lagging, jobKey);
  const all: JobProgress[] = [];
  for (const name of planner.jobs.names) {
    try {
      const job = await planner.jobs.get(name, [], signal);
      const progress = progressOf(job, policies, staysByJob.get(jobKey(name)) ?? [], ledger, deps);
      if (progress !== undefined) all.push({ ...name, ...progress });
    } catch (error) {
      if (!isRefusal(error)) throw error;
    }
  }
  return all;
}

function progressOf(
  job: MovableJob,
  policies: readonly string[],
  stays: readonly Stay[],
  ledger: Ledger,
  { planner, clock }: FollowProgressDeps,
): Omit<JobProgress, keyof JobName> | undefined {
  const nowMs = clock.nowMs();
  const groups = [...job.groups].filter(
    ([, group]) => group.followsRanks && policiesOf(group).some((one) => policies.includes(one)),
  );
  if (groups.length === 0) return undefined;
  const isOwn = ({ group, goal, ...name }: AllocationMove) =>
    jobKey(name) === jobKey(job) && groups.some(([one]) => one === group) && (goal === undefined || isUrgent(goal));
  if (ledger.moves.some(isOwn))
    return { state: "moving", reason: "The replacement of a moved allocation is not healthy yet." };
  const waiting = stays.find(({ reason }) => classOf(reason.code) === "transient");
  const stay = waiting ?? stays[0];
  if (stay !== undefined) {
    const isUndecided = stays.every(({ reason }) => reason.code === "ranks-changing");
    return { state: isUndecided ? "unchecked" : waiting ? "moving" : "stuck", reason: stayText(stay.reason, nowMs) };
  }
  // A group that its job file ties down has no stays, wherever it runs.
  const [tie, ...others] = groups.map(([, one]) => (isConsidered(job, one) ? undefined : reasonNotToFollow(job, one)));
  if (tie !== undefined && !others.includes(undefined)) return { state: "stuck", reason: stayText(tie, nowMs) };
  return { state: hasTurn(job, ledger, planner.limit.value, nowMs) ? "placed" : "unchecked" };
}
