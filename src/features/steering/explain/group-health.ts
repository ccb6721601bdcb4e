/** Says which allocations a task group lacks, and which of its allocations do not serve. It is pure. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import { isUnknown, type ProblemOf } from "../health/health.js";
import { healthText } from "../health/health-text.js";

export interface GroupHealth {
  /** Each sentence names a missing or an unhealthy allocation. */
  problems: string[];
  /** The reader could not see the checks of some allocations. */
  hasUnreadChecks: boolean;
}

/** `allocations` has all allocations of one group, including those that have ended. */
export function groupHealth(count: number, allocations: readonly GroupAllocation[], problemOf: ProblemOf): GroupHealth {
  const live = allocations.filter(({ isLive }) => isLive);
  const unhealthy = live.flatMap((one) => {
    const problem = problemOf(one);
    // Old allocations serve during a deployment.
    if (problem === undefined || problem.code === "other-version") return [];
    return { allocationId: one.id, node: one.clientName, problem };
  });
  const known = unhealthy.filter(({ problem }) => !isUnknown(problem));
  return {
    problems: [...missingTexts(count - live.length, allocations), ...known.map(healthText)],
    hasUnreadChecks: known.length < unhealthy.length,
  };
}

function missingTexts(missing: number, allocations: readonly GroupAllocation[]): string[] {
  if (missing <= 0) return [];
  const oldestFirst = allocations.toSorted((a, b) => a.createIndex - b.createIndex);
  const newestByName = new Map(oldestFirst.map((one) => [one.name, one]));
  const failed = oldestFirst
    .filter((one) => newestByName.get(one.name) === one && ["failed", "lost", "unknown"].includes(one.status))
    .slice(-missing)
    .map(
      ({ id, status, clientName }) =>
        `Allocation ${id.slice(0, 8)} ${status === "failed" ? "failed" : "was lost"} on ${clientName}.`,
    );
  return [[missing === 1 ? "1 allocation is missing." : `${missing} allocations are missing.`, ...failed].join(" ")];
}
