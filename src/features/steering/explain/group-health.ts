/** Says which allocations a task group lacks, and which of its allocations do not serve. It is pure. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import { isUnknown, type ProblemOf } from "../health/health.js";
import { healthText, type UnhealthyAllocation } from "../health/health-text.js";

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
    problems: [...missingTexts(count - live.length, allocations), ...known.map((one) => problemText(one, allocations))],
    hasUnreadChecks: known.length < unhealthy.length,
  };
}

/** Nomad starts a replacement only after its predecessor has ended, which a `shutdown_delay` can put off for minutes. */
function problemText(unhealthy: UnhealthyAllocation, allocations: readonly GroupAllocation[]): string {
  const { allocationId, node } = unhealthy;
  const pending = allocations.find(({ id, status }) => id === allocationId && status === "pending");
  const old = allocations.find(({ name, isLive, status }) => name === pending?.name && !isLive && status === "running");
  if (old === undefined) return healthText(unhealthy);
  return (
    `Allocation ${allocationId.slice(0, 8)} on ${node} starts once allocation ${old.id.slice(0, 8)} on ${old.clientName} ` +
    "has shut down."
  );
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
