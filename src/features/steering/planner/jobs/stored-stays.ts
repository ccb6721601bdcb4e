/** Chooses the reasons that the ledger keeps, so that each waiting group has one. It does no I/O. */
import { jobKey } from "../../../../agents/nomad/job-name.js";
import { groupBy } from "../../../../base/group-by.js";
import { omitUndefined } from "../../../../base/omit-undefined.js";
import type { Following } from "../../ledger.js";
import { isWellPlaced, stayText } from "../../moves/stay-reason.js";
import type { Stay } from "../../moves/stay.js";
import { isRebalancing } from "../goals.js";

/**
 * Returns one stay of each group, and then those of its other allocations, unless they only wait to be rebalanced. The
 * well-placed ones stay for ever, so they go last, and cannot push other reasons out of a limited list.
 */
export function inOrderOfWorth(stays: readonly Stay[]): Stay[] {
  const waiting = stays.filter(({ reason }) => !isWellPlaced(reason));
  const groups = groupBy(waiting, (stay) => JSON.stringify([jobKey(stay), stay.group, isRebalancing(stay.goal)]));
  // A reader finds a rebalanced group by its one entry, and an allocation that is being moved ends soon.
  const standsForGroup = ({ goal, reason }: Stay) => !isRebalancing(goal) || reason.code !== "moving";
  const firsts = new Set(groups.map((same) => same.find(standsForGroup) ?? same[0]));
  const others = waiting.filter((stay) => !firsts.has(stay) && !isRebalancing(stay.goal));
  const rebalancingLast = (a: Stay, b: Stay) => Number(isRebalancing(a.goal)) - Number(isRebalancing(b.goal));
  return [...[...firsts].sort(rebalancingLast), ...others, ...stays.filter(({ reason }) => isWellPlaced(reason))];
}

export function storedStay({ allocationId, goal, reason }: Stay, nowMs: number): Following["stays"][number] {
  // The words show only whole seconds, and the ledger stores equal reasons once.
  const untilMs = "untilMs" in reason && reason.untilMs ? 1_000 * Math.floor(reason.untilMs / 1_000) : undefined;
  return { allocationId, ...omitUndefined({ goal, untilMs }), code: reason.code, reason: stayText(reason, nowMs) };
}
