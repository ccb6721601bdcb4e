/** Turns the reason why an allocation stays into sentences for the operator. */
import {
  FOLLOW_META_KEY,
  LEAVE_DATA_META_KEY,
  MIN_HEALTHY_META_KEY,
} from "../../../agents/nomad/steering/move-keys.js";
import { quoteForShell } from "../../../beacon/text/shell-word.js";
import { formatTimeSpan, formatUtcTime } from "../../../beacon/text/time-text.js";
import type { HealthProblem } from "../health/health.js";
import { NOMAD_SAMPLE_SIZE } from "../ranks/bands.js";
import type { StayReason } from "./stay-reason.js";

type Texts = {
  [Code in StayReason["code"]]: (reason: StayReason & { code: Code }, nowMs: number) => string;
};

const TEXTS: Texts = {
  "not-opted-in": () => `The job's meta lacks ${FOLLOW_META_KEY} = "true".`,
  "not-a-service": () => "Only service jobs follow.",
  "not-one-policy": () => "The group's affinities must name the ranks of exactly one policy.",
  "invalid-min-healthy": () => `The group's ${MIN_HEALTHY_META_KEY} must be a whole number, such as "1".`,
  "group-too-small": ({ count, minHealthy }) => tooSmallText(count, minHealthy),
  "not-rescheduled": () =>
    "Nomad would not reschedule a failed replacement, so the group leaves only faulty nodes. Allow attempts in its reschedule block.",
  "sticky-disk": () => "The group's ephemeral disk is sticky or migrates.",
  "sticky-volume": ({ volume }) => `The volume "${volume}" is sticky.`,
  "per-allocation-volume": ({ volume }) => `The volume "${volume}" is per allocation.`,
  "single-node-volume": ({ volume }) => `The volume "${volume}" allows only one node or writer.`,
  "local-data": ({ kind, name }) =>
    `The data of the ${kind} "${name}" would stay behind. To accept that, add ${LEAVE_DATA_META_KEY} = "true" to the group's meta.`,

  "group-removed": () => "The group is not in the job's current version.",
  "old-version": () => "The allocation does not run the job's current version.",
  "group-incomplete": () => "The group is being deployed, or lacks an allocation.",
  deploying: () => "The move waits until the job's deployment has ended.",
  "serves-alone": ({ service }) =>
    `No other allocation on a good node serves "${service}". The others are standbys, or are not ready.`,
  "none-serving": ({ service }) =>
    `No allocation on a good node serves "${service}", so the move waits until one does.`,
  "too-few-serving": ({ service, needed }) =>
    `${needed === 1 ? "No other allocation serves" : `Fewer than ${needed} other allocations serve`} as well as this one. ` +
    `Look for a warning or a failure in the checks of "${service}" and of its nodes.`,
  "too-few-healthy": ({ needed }) =>
    needed === 1
      ? "The group has no healthy allocation on another good node."
      : `The group has fewer than ${needed} healthy allocations on other good nodes.`,
  unhealthy: (reason) => `The move waits until the group is healthy. ${healthText(reason)}`,
  "health-unknown": (reason) => `The leader cannot tell whether the group is healthy. ${healthText(reason)}`,

  "ranks-not-preferred": () => "The job's affinities treat this node and the better nodes alike.",
  "small-gain": () => "The node is nearly as good as the best ones, so a move is not worth the outage.",
  "better-nodes-taken": () => "Each better node already runs an allocation of the group.",
  "own-rules": ({ rules }) => `A move would go against the job's ${rules.join(" or ")}.`,
  "no-room": ({ obstacles }) => `No node has room for another allocation: ${obstacles.join(", ")}.`,
  "no-room-on-better-nodes": ({ obstacles }) => `No better node has room for it: ${obstacles.join(", ")}.`,
  "too-few-better-nodes": ({ needed }) =>
    `Fewer than ${needed} better nodes have room for it. Nomad scores only ${NOMAD_SAMPLE_SIZE} nodes, and could miss them.`,
  "too-many-misses": ({ moves }) =>
    `${moves === 1 ? "The last move" : `${moves} moves`} gained nothing, so the group stays until the ranks or the job's placement rules change.`,
  "no-lasting-gain": ({ moves }) =>
    `The allocation moved ${moves} times without a lasting gain, so it stays. Its own traffic might spoil the ranks.`,

  paused: () => "An operator has paused all moves.",
  queued: () => "The allocation waits for its turn, because a job moves one allocation at a time.",
  moving: () => "The allocation is being moved.",
  "ranks-unknown": () => "The wait is paused, because the leader cannot read the policy or find its service.",
  "ranks-changing": () => "The wait is paused while the ranks change.",
  "ranks-not-written": () => "The move waits until the leader has written all changed ranks.",
  waiting: ({ untilMs }, nowMs) =>
    `The allocation can move after ${formatUtcTime(untilMs, nowMs)} UTC, if its node stays worse.`,
  "retry-backoff": ({ backoffMs }) =>
    `The group's last move gained nothing. The leader tries again ${formatTimeSpan(backoffMs)} after that move.`,
  "target-flapping": ({ untilMs }, nowMs) =>
    `The policy's service keeps failing over. Moves for a better rank are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
  "replacement-failed": ({ jobId, untilMs }, nowMs) =>
    `A replacement in job ${jobId} has failed. Moves for a better rank are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
  "too-many-replacements": ({ count }) =>
    `The replacements of ${count} earlier moves are not healthy yet. The leader waits up to an hour for each.`,
  "other-replacement": ({ jobId }) =>
    `A group of one is down during its move, so it waits up to an hour until the replacement in job ${jobId} is healthy.`,

  "call-failed": failedCallText,
  "reading-too-old": () =>
    "The leader skipped the stop, because Consul or Nomad responded too slowly. It will try again.",
};

export function stayText(reason: StayReason, nowMs: number): string {
  const textOf = TEXTS[reason.code] as (reason: StayReason, nowMs: number) => string;
  return textOf(reason, nowMs);
}

export function failedCallText({ namespace, error }: { namespace: string; error: string }): string {
  const permission = /lacks namespace:([\w-]+)/.exec(error)?.[1];
  if (permission === undefined) return `The leader cannot move the allocation: ${error}`;
  return (
    `The leader may not move jobs in the namespace ${namespace}, because its token lacks ${permission} there. ` +
    `Run \`hypercore install --follow-namespace ${quoteForShell(namespace)}\`, and repeat the flag for each namespace ` +
    "that you have named before. If you use placers, extend their Nomad policy."
  );
}

function tooSmallText(count: number, minHealthy: number | undefined): string {
  const advice = `To accept that, add ${MIN_HEALTHY_META_KEY} = "${count - 1}" to the group's meta.`;
  if (count === 0) return "The group's count is 0.";
  if (count === 1) return `A single allocation is down during a move. ${advice}`;
  if (minHealthy === undefined) return `A move would leave only one healthy allocation. ${advice}`;
  return `The group's count of ${count} must exceed its ${MIN_HEALTHY_META_KEY} of ${minHealthy}.`;
}

export function healthText({
  allocationId,
  node,
  problem,
}: {
  allocationId: string;
  node: string;
  problem: HealthProblem;
}) {
  const subject = `Allocation ${allocationId.slice(0, 8)} on ${node}`;
  switch (problem.code) {
    case "starting":
      return `${subject} has not become healthy yet.`;
    case "other-version":
      return `${subject} runs another version of the job.`;
    case "task-down":
      return `${subject} is not running its task "${problem.task}".`;
    case "task-restarting":
      return `${subject} is restarting its task "${problem.task}".`;
    case "task-settling":
    case "task-restarted":
      return `${subject} restarted its task "${problem.task}" less than a minute ago.`;
    case "check-failing":
      return `${subject} fails a check (${problem.check}).`;
    case "unreadable":
      return `${subject} has checks that cannot be read: ${problem.error}`;
    case "checks-missing":
      return problem.provider === "nomad"
        ? `${subject} has no result for one of its checks.`
        : `${subject} lacks one of its services or checks in Consul. With ACLs, the leader's token needs service:read, ` +
            "which the policy of `hypercore acl render --role services` grants.";
  }
}
