/**
 * Bounded harm: after a move whose replacement does not serve, at most four more allocations are stopped on good nodes
 * without a serving replacement, and no group loses a second one. A replacement's failure also pauses the moves. Only
 * from 60 following jobs on can more moves be open. The failure of an optional move holds up only other optional ones.
 */
import type { Allocation } from "../allocation.js";
import { MINUTE_MS } from "../generate.js";
import type { World } from "../world.js";
import type { Stop } from "./safety.js";

const OPEN_MOVES = { always: 5, atMost: 20, shareOfJobs: 0.1 };
/** The leader waits this long for a replacement. */
const MOVE_OPEN_FOR_MS = 60 * MINUTE_MS;
/** The leader looks for failed allocations every 30 s, in rounds of up to 10 s. */
const FAILURE_NOTICED_AFTER_MS = 40_000;
const PAUSE_MS = 5 * MINUTE_MS;
const SHORTEST_DEADLINE_MS = 5 * MINUTE_MS;

/** Returns when the stop's replacement failed, unless it had served before. */
export function failureTimeOf({ allocation }: Stop): number | undefined {
  const { firstExitAtMs, firstHealthyAtMs = Infinity } = allocation.next ?? {};
  return firstExitAtMs !== undefined && firstExitAtMs < firstHealthyAtMs ? firstExitAtMs : undefined;
}

/** Returns the stops of the last hour for which no replacement has served, and whose group still needs one. */
export function openMoves(stops: readonly Stop[], { nomad, timeline }: World): Stop[] {
  const lacksReplacement = (one: Allocation): boolean => {
    if (one.next === undefined) return nomad.groupOf(one).newest.includes(one);
    return one.next.firstHealthyAtMs === undefined && lacksReplacement(one.next);
  };
  return stops.filter(
    ({ allocation, atMs }) => timeline.nowMs - atMs < MOVE_OPEN_FOR_MS && lacksReplacement(allocation),
  );
}

/** A failure pauses all jobs, so it needs a crash or a missed deadline. A standby or an ordered restart is neither. */
export function falseFailure(jobId: string, stops: readonly Stop[], { nomad, timeline }: World): string | undefined {
  const isInJob = ({ placed }: Allocation) => placed.group.job.id === jobId;
  const first = stops.find(({ allocation }) => isInJob(allocation));
  if (first === undefined || timeline.nowMs - first.atMs >= SHORTEST_DEADLINE_MS) return undefined;
  const hasCrashed = nomad.allocations.some((one) => isInJob(one) && one.firstExitAtMs !== undefined);
  return hasCrashed ? undefined : `a replacement in ${jobId} is called failed without a cause`;
}

export function harmViolation(
  { allocation, atMs, isOffGoodNode, isOptional }: Stop,
  earlier: readonly Stop[],
  world: World,
): string | undefined {
  const open = openMoves(earlier, world);
  const failedForMs = (stop: Stop) => atMs - (failureTimeOf(stop) ?? atMs);
  const concerns = (stop: Stop) => isOptional || !stop.isOptional;
  const failed = earlier.filter((stop) => concerns(stop) && failedForMs(stop) > FAILURE_NOTICED_AFTER_MS);
  const stopped = `${allocation.label} is stopped`;

  const unreplaced = failed.find((stop) => open.includes(stop));
  if (unreplaced !== undefined && world.nomad.groupOf(allocation).count === 1)
    return `the single allocation ${stopped} while the replacements of ${unreplaced.allocation.label} fail`;
  // Larger groups still leave a bad node.
  if (!isOffGoodNode) return undefined;
  const recent = failed.find((stop) => failedForMs(stop) < PAUSE_MS);
  if (recent !== undefined)
    return `${stopped} ${failedForMs(recent) / 1_000} s after ${recent.allocation.next?.label} failed`;
  // The failing replacement itself may move, which costs its group no second allocation.
  const { group, index } = allocation.placed;
  const sibling = open.find(({ allocation: { placed } }) => placed.group === group && placed.index !== index);
  if (sibling !== undefined) return `${stopped} before a replacement of ${sibling.allocation.label} has served`;
  const hasFailed = (stop: Stop) => failureTimeOf(stop) !== undefined || atMs - stop.atMs >= SHORTEST_DEADLINE_MS;
  const counted = open.filter((stop) => concerns(stop) || !hasFailed(stop));
  if (counted.length < maxOpenMoves(earlier, world)) return undefined;
  return `${stopped} while ${counted.length} moves lack a replacement`;
}

/** Each replacement that has served allows one more open move. */
function maxOpenMoves(earlier: readonly Stop[], { nomad }: World): number {
  const { always, atMost, shareOfJobs } = OPEN_MOVES;
  const served = earlier.filter(({ allocation }) => allocation.next?.firstHealthyAtMs !== undefined).length;
  const following = nomad.jobs.filter(({ followsRanks }) => followsRanks).length;
  return Math.max(always, Math.min(always + served, atMost, Math.floor(following * shareOfJobs)));
}
