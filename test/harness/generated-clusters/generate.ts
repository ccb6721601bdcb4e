/** Generates the clusters by which placement is judged. A seed always gives the same cluster. */
import { pick, type Random, seededRandom, shuffled } from "../seeded-random.js";
import { tariffFlags } from "../tariffs.js";
import { type Job, NODE_CAPACITY, type SchedulerConfig } from "./scheduler.js";

/** The benchmark uses the seeds from here on. Use lower ones while you change the ranks, so that these stay unseen. */
export const FIRST_UNSEEN_SEED = 100_000;
const PROVIDERS = ["AWS", "Google Cloud", "Hetzner"] as const;
/** Jobs that are bound to a datacenter fill at most this share of it. */
export const MAX_BOUND_LOAD = 0.85;

export interface Traits extends SchedulerConfig {
  size: number;
  zoneCount: number;
  hasEqualZones: boolean;
  /** The zones are 10 to 40 ms apart, instead of 0.5 to 3 ms. */
  isFar: boolean;
  /** Zones that are not far are 0.3 to 0.7 ms apart, as in one region of a cloud. */
  isClose: boolean;
  /** The nodes sign their zones. */
  hasLabels: boolean;
  /** near-db is that of `policy put --near`, and not the shipped file. */
  hasZoneRule: boolean;
  /** Each zone is a Nomad datacenter. */
  hasDatacenters: boolean;
  policy: string;
  tariff: (typeof PROVIDERS)[number] | "none" | "flat" | "provider by zone" | "tiers" | "by node";
  loadRatio: number;
  /** This share of the jobs has the blocks of `policy render`. */
  rankedShare: number;
  /** This share of the jobs is bound to one datacenter. */
  boundShare: number;
  hasLossyNode: boolean;
  /** The first ranks are from a time when the database was in another zone. */
  hasDatabaseMoved: boolean;
}

export interface GeneratedNode {
  zone: number;
  datacenter: string;
  priceFlags: readonly string[];
  /** The host adds this time to each of its links. */
  delayMs: number;
  nodeClass?: string;
  pool?: string;
  /** The node has no reputation, while the others have run for days. */
  isNew?: boolean;
}

/** Nodes are named by their index. The first nodes are in zone 0, 1 and 2. */
export interface GeneratedCluster extends Traits {
  seed: number;
  nodes: readonly GeneratedNode[];
  rttMs: (zone: number, otherZone: number) => number;
  database: number;
  lossy: number | undefined;
  jobs: readonly Job[];
}

export function generateCluster(seed: number, given: Partial<Traits> = {}): GeneratedCluster {
  const random = seededRandom(seed);
  const traits = drawTraits(random, given);
  const { size, zoneCount, isFar, isClose } = traits;
  const below = (limit: number) => Math.floor(limit * random());
  const priceFlagsIn = drawPrices(traits, random);
  const nodes = Array.from({ length: size }, (_, i) => {
    const zone = traits.hasEqualZones || i < zoneCount ? i % zoneCount : below(zoneCount);
    const datacenter = `dc${traits.hasDatacenters ? zone + 1 : 1}`;
    return { zone, datacenter, priceFlags: priceFlagsIn(zone), delayMs: 0.08 * random() };
  });
  const withinMs = 0.1 + (isClose ? 0.02 : 0.2) * random();
  const [leastMs, rangeMs] = isFar ? [10, 30] : isClose ? [0.3, 0.4] : [0.5, 2.5];
  const betweenMs = Array.from({ length: 3 }, () => leastMs + rangeMs * random());
  const database = below(size);
  return {
    ...traits,
    seed,
    nodes,
    // Each pair of three zones has a sum of its own.
    rttMs: (a, b) => (a === b ? withinMs : (betweenMs[a + b - 1] as number)),
    database,
    lossy: traits.hasLossyNode ? (database + 1 + below(size - 1)) % size : undefined,
    jobs: drawJobs(traits, nodes, random),
  };
}

function drawTraits(random: Random, given: Partial<Traits>): Traits {
  const drawn = {
    size: pick([5, 5, 6, 6, 9, 9, 9, 12, 12, 12, 20, 20, 20, 30, 30, 30, 50, 50, 100, 200], random),
    zoneCount: pick([1, 2, 2, 3, 3, 3], random),
    hasEqualZones: random() < 0.5,
    isFar: random() < 0.4,
    policy: random() < 0.7 ? "near-db" : "cost-optimized",
    loadRatio: pick([0.3, 0.55, 0.8], random),
    rankedShare: pick([0.25, 0.5, 1], random),
    algorithm: random() < 0.7 ? ("binpack" as const) : ("spread" as const),
    countsZeroAffinity: random() < 0.5,
    hasLossyNode: random() < 0.5,
    isClose: false,
    hasLabels: true,
    hasZoneRule: false,
    ...given,
  };
  const hasZones = drawn.zoneCount > 1;
  const hasDatacenters = hasZones && random() < 0.5;
  const costTariff =
    hasZones && drawn.isFar ? "provider by zone" : pick(["tiers", "tiers", "by node", "AWS"] as const, random);
  return {
    hasDatacenters,
    boundShare: hasDatacenters ? pick([0, 0, 0.5, 1], random) : 0,
    tariff: drawn.policy === "near-db" ? pick([...PROVIDERS, "none", "none", "flat"] as const, random) : costTariff,
    hasDatabaseMoved: hasZones && drawn.policy === "near-db" && random() < 1 / 3,
    ...drawn,
  };
}

/** Returns a function that draws the flags of one node in a zone. */
function drawPrices({ tariff }: Traits, random: Random): (zone: number) => string[] {
  const flat = (usdPerGb: number) => [`--beacon-price=${usdPerGb.toFixed(6)}`];
  if (tariff === "none") return () => [];
  if (tariff === "flat") return () => flat(0.01);
  if (tariff === "by node") return () => flat(0.01 * 9 ** random());
  if (tariff === "tiers") {
    const tiers = shuffled([0.01, 0.0105, 0.02, 0.05, 0.09, 0.5], random).slice(0, pick([2, 3, 4], random));
    return () => flat(pick(tiers, random));
  }
  const lines = (tariff === "provider by zone" ? shuffled(PROVIDERS, random) : [tariff]).map(tariffFlags);
  return (zone) => lines[zone % lines.length] as string[];
}

function drawJobs(traits: Traits, nodes: readonly GeneratedNode[], random: Random): Job[] {
  const jobs: Job[] = [];
  const fits = (some: readonly Job[], nodeCount: number, loadRatio: number) =>
    some.reduce((sum, { count, size }) => sum + count * size, 0) <= loadRatio * nodeCount * NODE_CAPACITY;
  for (let misses = 0; misses < 20;) {
    const job: Job = {
      id: `job-${jobs.length}`,
      count: pick(nodes.length < 20 ? [1, 1, 2, 3, 3, 4, 6] : [1, 2, 3, 3, 4, 6, 12], random),
      size: pick([3, 5, 8, 12, 20], random),
      isRanked: jobs.length === 0 || random() < traits.rankedShare,
      hasGuard: true,
      datacenter: random() < traits.boundShare ? pick(nodes, random).datacenter : "*",
    };
    const all = [...jobs, job];
    const isThere = ({ datacenter }: Job | GeneratedNode) => datacenter === job.datacenter;
    const fitsThere = job.datacenter === "*" || fits(all.filter(isThere), nodes.filter(isThere).length, MAX_BOUND_LOAD);
    if (fitsThere && fits(all, nodes.length, traits.loadRatio)) jobs.push(job);
    else misses += 1;
  }
  return jobs;
}
