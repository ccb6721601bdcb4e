/** Says what a placement costs by the true latencies and prices, and what the best one would be. */
import { pricesOf } from "../tariffs.js";
import type { GeneratedCluster, GeneratedNode } from "./generate.js";
import type { Choice, Job, Scheduler } from "./scheduler.js";

/** A job is placed by Nomad alone, by Nomad with the ranks, or in the best way. */
export type ByWay<T> = Record<"alone" | "ranked" | "best", T>;

/** Scales each node's cost from 0 to 1. The lossy node costs 1. Returns undefined if there is nothing to gain. */
export function nodeCosts({ nodes, policy, database, lossy, rttMs }: GeneratedCluster): number[] | undefined {
  const values = nodes.map((node) => {
    if (policy === "near-db") return rttMs(node.zone, (nodes[database] as GeneratedNode).zone);
    const { beacon, state } = pricesOf(node.priceFlags);
    return state.prices?.internet ?? beacon.priceMicroUsdPerGb ?? 0;
  });
  const [low, high] = [Math.min(...values), Math.max(...values)];
  return low === high ? undefined : values.map((value, i) => (i === lossy ? 1 : (value - low) / (high - low)));
}

/** Picks the cheapest node with room. It avoids the lossy node, and does not put all allocations on one node. */
export function bestChoice(scheduler: Scheduler, costs: readonly number[], lossy: number | undefined): Choice {
  return (job, feasible) => {
    const criteria = [
      (node: number) => Number(node === lossy),
      (node: number) => Number(scheduler.countOn(node, job) === job.count - 1),
      (node: number) => costs[node] ?? 0,
      (node: number) => scheduler.countOn(node, job),
      (node: number) => -scheduler.usedOn(node),
    ];
    return criteria.reduce((left, criterion) => {
      const least = Math.min(...left.map(criterion));
      return left.filter((node) => criterion(node) === least);
    }, feasible)[0];
  };
}

/** Returns the mean over the jobs' allocations, weighted by size. */
export function meanOverAllocations(
  scheduler: Scheduler,
  jobs: readonly Job[],
  valueOn: (node: number | undefined) => number,
): number {
  const weighted = sum(jobs.map((job) => job.size * sum(scheduler.nodesOf(job).map(valueOn))));
  return weighted / sum(jobs.map(({ count, size }) => count * size));
}

/** An allocation that is not placed costs 1. */
export function meanCost(scheduler: Scheduler, jobs: readonly Job[], costs: readonly number[]): number {
  return meanOverAllocations(scheduler, jobs, (node) => (node === undefined ? 1 : (costs[node] ?? 0)));
}

/** Returns the share of the possible gain: 0 is Nomad alone, and 100 is the best placement. */
export function gainPercent(costs: readonly ByWay<number>[]): number {
  return (
    (100 * sum(costs.map(({ alone, ranked }) => alone - ranked))) / sum(costs.map(({ alone, best }) => alone - best))
  );
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
