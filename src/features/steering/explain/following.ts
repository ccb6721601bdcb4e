/** Says whether the leader can move a task group's allocations, now and at the next failover. It is pure. */
import type { NamespacePermission } from "../../placement/leader/leader-report.js";
import type { Following } from "../ledger.js";
import { isTransient } from "../moves/stay.js";
import type { StayReason } from "../moves/stay-reason.js";
import { failedCallText } from "../moves/stay-text.js";
import type { RankedGroup, RankedJob } from "./ranked-job.js";

export interface FollowingInputs {
  stays: Following["stays"];
  /** Sentences about the pauses that apply to all jobs. */
  pauses: readonly string[];
  /** Absent if the leader has release 0.9, which tests no namespace. */
  namespaces?: readonly NamespacePermission[] | undefined;
}

export interface GroupFollowing {
  follows: boolean;
  reasonNotToFollow: string | null;
  /** A clause that says what holds back a group that follows, such as `moves are paused`. */
  reasonToWait: string | null;
  /** What would go wrong at the next move, each with its fix. */
  warnings: readonly string[];
}

/** With these reasons, an allocation is where the ranks and the job's own rules want it. */
const CONTENT_CODES: readonly string[] = [
  "small-gain",
  "better-nodes-taken",
  "own-rules",
] satisfies StayReason["code"][];

export function followingOf(job: RankedJob, group: RankedGroup, inputs: FollowingInputs): GroupFollowing {
  const permission = inputs.namespaces?.find(({ name }) => name === job.namespace);
  const error = permission?.refusal;
  const hasOptedIn = job.hasOptedIn ?? group.reasonNotToFollow === undefined;
  const refusal = error === undefined || !hasOptedIn ? undefined : failedCallText({ error, ...job });
  const reasonNotToFollow = group.reasonNotToFollow ?? refusal ?? null;
  const warnings = (group.warnings ?? []).concat(group.callerWarning ?? [], refusal ?? []);
  if (reasonNotToFollow !== null) return { follows: false, reasonNotToFollow, reasonToWait: null, warnings };
  const isUntested = inputs.namespaces !== undefined && permission === undefined;
  if (isUntested)
    warnings.push(
      `The leader has yet to test its permissions in the namespace ${job.namespace}. Ask again in a minute.`,
    );
  const wait = isUntested ? "the leader might not be allowed to move it" : reasonToWait(job, group, inputs);
  return { follows: true, reasonNotToFollow, reasonToWait: wait, warnings };
}

function reasonToWait(job: RankedJob, group: RankedGroup, { stays, pauses }: FollowingInputs) {
  if (pauses.length > 0) return "moves are paused";
  if (job.isDeploying || group.canaries !== undefined) return "its deployment must end first";
  const codes = stays
    .filter(({ allocationId }) => group.copies.some(({ id }) => id === allocationId))
    .flatMap(({ code }) => code ?? []);
  const hasStayed = codes.some((code) => !isTransient(code) && !CONTENT_CODES.includes(code));
  if (hasStayed || group.callerWarning !== undefined) return "some allocations cannot move";
  return group.problems.length > 0 ? "a missing or unhealthy allocation can hold up its moves" : null;
}
