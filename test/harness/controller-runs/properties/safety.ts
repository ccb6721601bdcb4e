/** Safety: no stop leaves fewer serving allocations than ibrl_min_healthy. */
import { type Allocation, CHECK_INTERVAL_MS } from "../allocation.js";
import type { World } from "../world.js";

export const DEFAULT_MIN_HEALTHY = 2;
/** The leader cannot know of a newer change: a check must run first, and a reading can be five seconds old. */
export const UNNOTICED_MS = CHECK_INTERVAL_MS + 5_000;

export interface Stop {
  allocation: Allocation;
  atMs: number;
  /** The allocation's node had a good network. */
  isForRank: boolean;
}

export function safetyViolation(
  { allocation, atMs, isForRank }: Stop,
  earlier: readonly Stop[],
  { nomad }: World,
): string | undefined {
  const { job } = allocation.placed;
  if (!job.followsRanks && !job.leavesBadHosts)
    return `${allocation.label} is stopped, although its job has not opted in`;
  // Allocations that fail on a bad node need not wait for each other, because such a stop takes nothing away.
  if (!isForRank && !allocation.serves) return undefined;
  const serving = nomad.allocations
    .filter(({ placed, lastServedAtMs }) => placed.job === job && atMs - lastServedAtMs <= UNNOTICED_MS)
    .filter((one) => one !== allocation && !earlier.some((stop) => stop.allocation === one));
  const needed = job.minHealthy ?? DEFAULT_MIN_HEALTHY;
  if (serving.length >= needed) return undefined;
  return `the stop of ${allocation.label} leaves ${serving.length} serving, instead of ${needed}`;
}
