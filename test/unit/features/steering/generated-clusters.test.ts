/** Judges placement on a few generated clusters. bench/generated-clusters.ts has all figures, on other seeds. */
import { gainPercent, sum } from "../../../harness/generated-clusters/costs.js";
import { playDeployments } from "../../../harness/generated-clusters/deployments.js";
import { playFailovers } from "../../../harness/generated-clusters/failovers.js";
import { generateCluster, type Traits } from "../../../harness/generated-clusters/generate.js";
import { playEqualSites, playFailover, playSteadyDay } from "../../../harness/generated-clusters/scenarios.js";
import { closeZones } from "../../../harness/generated-clusters/variants.js";
import { sampled } from "../../../harness/sampling.js";

const TIMEOUT_MS = 120_000;
/** A few clusters vary widely, so this is below the targets that the benchmark has for hundreds. */
const MIN_GAIN_PERCENT = 75;
const ZONED = { size: 12, zoneCount: 3, boundShare: 0 };

async function playSeeds<T>(count: number, play: (seed: number) => Promise<T>): Promise<T[]> {
  const seeds = Array.from({ length: count }, (_, i) => i + 1);
  const results: T[] = [];
  for (const seed of sampled(seeds, 3)) results.push(await play(seed));
  return results;
}

describe("placement on generated clusters", () => {
  test.each<{ title: string; traits: Partial<Traits> }>([
    { title: "zones as datacenters", traits: { hasDatacenters: true } },
    { title: "the close zones of one region", traits: closeZones(1) },
    {
      title: "near zones and a database that has moved",
      traits: { policy: "near-db", isFar: false, tariff: "none", hasDatabaseMoved: true },
    },
    {
      title: "the manual's prices at 80 % load",
      traits: { policy: "cost-optimized", tariff: "provider by zone", loadRatio: 0.8 },
    },
  ])(
    "gets most of the possible gain with $title",
    async ({ traits }) => {
      const outcomes = await playSeeds(18, (seed) => playDeployments(generateCluster(seed, { ...ZONED, ...traits })));
      const costs = outcomes.map(({ alone, ranked, best }) => ({
        alone: alone.cost,
        ranked: ranked.cost,
        best: best.cost,
      }));
      expect(gainPercent(costs)).toBeGreaterThanOrEqual(MIN_GAIN_PERCENT);
      expect(
        outcomes.filter((one) => one.isWorseThanAlone || one.wasLossyNodeBest).map(({ cluster }) => cluster.seed),
      ).toEqual([]);
    },
    TIMEOUT_MS,
  );

  test(
    "writes at most one rank for ten nodes in a steady day",
    async () => {
      const writesPerNode = await playSeeds(3, playSteadyDay);
      expect(sum(writesPerNode) / writesPerNode.length).toBeLessThanOrEqual(0.1);
    },
    TIMEOUT_MS,
  );

  test(
    "moves nothing between equal sites for a node that comes or goes",
    async () => {
      for (const outcome of await playSeeds(9, playEqualSites))
        expect(outcome).toEqual({ hasLostBestRank: false, stops: 0 });
    },
    TIMEOUT_MS,
  );

  test(
    "follows a database to another zone, with few moves that gain nothing",
    async () => {
      const outcomes = (await playSeeds(6, playFailover)).filter((one) => one !== undefined);
      expect(gainPercent(outcomes)).toBeGreaterThanOrEqual(MIN_GAIN_PERCENT);
      expect(sum(outcomes.map(({ futileStops }) => futileStops))).toBeLessThan(
        0.2 * sum(outcomes.map(({ stops }) => stops)),
      );
    },
    TIMEOUT_MS,
  );

  test.each([
    { jobs: 1, count: 3, staysMinutes: [4], withinMinutes: 2.5 },
    { jobs: 30, count: 3, staysMinutes: [8], withinMinutes: 7 },
    { jobs: 2, count: 2, staysMinutes: [8, 9], withinMinutes: 3 },
    { jobs: 2, count: 2, staysMinutes: [8, 8, 8, 8, 24], withinMinutes: 22 },
  ])(
    "lets $jobs jobs of $count allocations follow the last of the failovers $staysMinutes within $withinMinutes virtual minutes",
    async ({ withinMinutes, ...scenario }) => {
      const { minutes, leftShare } = await playFailovers(1, { nodes: 12, ...scenario });
      expect(minutes).toBeLessThanOrEqual(withinMinutes);
      expect(leftShare).toBe(0);
    },
    TIMEOUT_MS,
  );
});
