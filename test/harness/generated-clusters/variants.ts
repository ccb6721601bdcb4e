/** Gives a generated cluster node classes, node pools, new clients or close zones. The cluster of a seed otherwise stays the same. */
import { pick, type Random, seededRandom } from "../seeded-random.js";
import { nodeCosts } from "./costs.js";
import { type GeneratedCluster, generateCluster, MAX_BOUND_LOAD, type Traits } from "./generate.js";
import { type Job, NODE_CAPACITY } from "./scheduler.js";

const NEW_SHARE = 1 / 3;

/**
 * Divides the nodes into classes or pools, and binds some jobs to one of them. The jobs with a class, or those in the
 * pool `all`, need a selector, and get it with `usesAmong`. The other jobs have no ranks, and only take up room.
 */
export function dividedCluster(seed: number, by: "nodeClass" | "pool", usesAmong: boolean): GeneratedCluster {
  const cluster = generateCluster(seed, { boundShare: 0 });
  const random = seededRandom(-7 * seed);
  const parts = drawParts(cluster, random);
  const boundShare = by === "pool" ? 0.5 : pick([0.5, 1], random);
  const withSelector = (job: Job, among: string | undefined): Job =>
    among === undefined ? { ...job, isRanked: false } : { ...job, ...(usesAmong && job.isRanked && { among }) };
  const loads = new Map<string, number>();
  const jobs = cluster.jobs.map((job) => {
    const part = pick(parts, random);
    const nodes = new Set([...parts.keys()].filter((node) => parts[node] === part));
    const load = (loads.get(part) ?? 0) + job.count * job.size;
    if (random() >= boundShare || load > MAX_BOUND_LOAD * nodes.size * NODE_CAPACITY)
      return withSelector(job, by === "pool" ? "node.pool=all" : undefined);
    loads.set(part, load);
    return withSelector({ ...job, nodes }, by === "pool" ? undefined : `node.class=${part}`);
  });
  return { ...cluster, nodes: cluster.nodes.map((node, i) => ({ ...node, [by]: parts[i] })), jobs };
}

/** In half of the clusters, one part has all of the cheapest nodes, as a spot group or another provider would. */
function drawParts(cluster: GeneratedCluster, random: Random): string[] {
  const names =
    cluster.size < 9
      ? ["a", "b"]
      : pick(
          [
            ["a", "b"],
            ["a", "b", "c"],
          ],
          random,
        );
  const costs = nodeCosts(cluster);
  if (costs === undefined || random() < 0.5) return cluster.nodes.map(() => pick(names, random));
  const cheapCost = costs.toSorted((a, b) => a - b)[Math.floor(cluster.size / 4)] ?? 0;
  return costs.map((cost) => (cost <= cheapCost ? "a" : pick(names.slice(1), random)));
}

/** Returns the traits of one cloud region without prices. In a third of them, only Nomad's datacenters name the zones. */
export function closeZones(seed: number, hasZoneRule = true): Partial<Traits> {
  const random = seededRandom(-7 * seed);
  const region = {
    isFar: false,
    isClose: true,
    policy: "near-db",
    tariff: "none",
    zoneCount: pick([2, 3, 3], random),
  } as const;
  return { hasZoneRule, ...region, ...(random() < 1 / 3 && { hasLabels: false, hasDatacenters: true }) };
}

/** Returns a cluster that is placed by price, and in which about a third of the nodes have no reputation. */
export function grownCluster(seed: number): GeneratedCluster {
  const cluster = generateCluster(seed, { policy: "cost-optimized" });
  const random = seededRandom(-7 * seed);
  return { ...cluster, nodes: cluster.nodes.map((node) => ({ ...node, isNew: random() < NEW_SHARE })) };
}
