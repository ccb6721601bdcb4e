/** Says whether the leader can move a task group's allocations, now and at the next failover. It is pure. */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import type { NamespacePermission } from "../../placement/leader/leader-report.js";
import { ONE_TARGET_ADVICE } from "../../placement/targets/one-target.js";
import type { Following, Repair, StoredMove } from "../ledger.js";
import { classOf, failedCallText } from "../moves/stay-reason.js";
import type { RankedGroup, RankedJob } from "./ranked-job.js";

export interface FollowingInputs {
  stays: Following["stays"];
  /** The moves that have not ended. */
  moves?: readonly StoredMove[];
  /** The failed replacements that are not healthy yet. They can outlast their moves. */
  repairs?: readonly Repair[];
  /** Sentences about the pauses that apply to all jobs. */
  pauses: readonly string[];
  /** True while no placement leader holds the lock. */
  isLeaderless?: boolean;
  /** True if the leader makes the `badClientIds` ineligible. */
  isEligibilityOn?: boolean;
  badClientIds?: readonly string[];
  /** Absent if no leader ranks by the job's policies. */
  namespaces?: readonly NamespacePermission[] | undefined;
}

export interface GroupFollowing {
  hasOptedIn: boolean;
  follows: boolean;
  /** True if the group's moves are only recorded. `follows` is then false. */
  isDryRun: boolean;
  reasonNotToFollow: string | null;
  /** A clause that says what holds back a group that follows, such as `moves are paused`. */
  reasonToWait: string | null;
  /** What would go wrong at the next move, each with its fix. */
  warnings: readonly string[];
}

/** `inputs.stays` must have only those of the group. */
export function followingOf(job: RankedJob, group: RankedGroup, inputs: FollowingInputs): GroupFollowing {
  const permission = permissionIn(job, inputs);
  const { hasOptedIn } = group;
  const isDryRun = group.isDryRun === true;
  const refusal = permission && (hasOptedIn || group.rebalancing.mode) ? refusalText(permission) : undefined;
  const reasonNotToFollow = group.reasonNotToFollow ?? refusal ?? null;
  const warnings = group.warnings.concat(group.callerWarning ?? []);
  if (refusal !== undefined && group.reasonNotToFollow !== undefined) warnings.push(refusal);
  if (hasOptedIn && group.policies.length > 1) warnings.push(severalPoliciesText(group.policies));
  if (reasonNotToFollow !== null)
    return { hasOptedIn, follows: false, isDryRun, reasonNotToFollow, reasonToWait: null, warnings };
  const isUntested = inputs.namespaces !== undefined && permission === undefined;
  if (isUntested)
    warnings.push(
      `The placement leader has not tested its permissions in the namespace ${job.namespace} ` +
        "yet. Try again in a minute.",
    );
  const wait = isUntested ? "the placement leader might not have permission to move it" : reasonToWait(group, inputs);
  return { hasOptedIn, follows: !isDryRun, isDryRun, reasonNotToFollow, reasonToWait: wait, warnings };
}

/** Returns the node that an allocation is leaving, unless the group has more trouble than one move explains. */
export function healthyMoveFrom(job: RankedJob, group: RankedGroup, { moves }: FollowingInputs): string | undefined {
  const move = moves?.find((one) => jobKey(one) === jobKey(job) && one.group === group.name);
  const missing = (group.count ?? 0) - group.copies.length;
  return move?.hasFailed || missing > 1 || group.problems.length > 1 ? undefined : move?.node;
}

/** Returns the group's move whose replacement has failed, until that is repaired. */
export function failedMoveOf(name: JobName & { group: string }, { moves = [], repairs = [] }: FollowingInputs) {
  const failed = [...moves.filter(({ hasFailed }) => hasFailed), ...repairs];
  return failed.find((one) => jobKey(one) === jobKey(name) && one.group === name.group);
}

function severalPoliciesText(policies: readonly string[]): string {
  const commands = policies.map((policy) => `\`hypercore policy render ${quoteForShell(policy)}\``);
  return (
    `${ONE_TARGET_ADVICE} In the job file, replace the affinity and spread blocks of all policies with ` +
    `the output of either ${commands.join(" or ")}.`
  );
}

export function permissionIn({ namespace }: RankedJob, { namespaces }: FollowingInputs) {
  return namespaces?.find(({ name }) => name === namespace);
}

export function refusalText({ name: namespace, refusal: error, permission }: NamespacePermission): string | undefined {
  return error && failedCallText({ namespace, error, permission });
}

function reasonToWait(group: RankedGroup, { stays, pauses }: FollowingInputs) {
  if (pauses.length > 0) return "moves are paused";
  if (group.isDeploying || group.canaries !== undefined) return "its deployment must end first";
  const codes = stays.flatMap(({ code }) => code ?? []);
  const hasStayed = codes.some((code) => classOf(code) !== "transient" && classOf(code) !== "wellPlaced");
  if (hasStayed || group.callerWarning !== undefined) return "some allocations cannot move";
  return group.problems.length > 0 ? "a missing or unhealthy allocation can hold up its moves" : null;
}
