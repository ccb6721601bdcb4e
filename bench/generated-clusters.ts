/** Measures in virtual time what the shipped policies and the default blocks gain on generated clusters. */
import { gainPercent, sum } from "../test/harness/generated-clusters/costs.js";
import { type Outcome, playDeployments } from "../test/harness/generated-clusters/deployments.js";
import { FIRST_UNSEEN_SEED, generateCluster, type Traits } from "../test/harness/generated-clusters/generate.js";
import { playEqualSites, playFailover, playSteadyDay } from "../test/harness/generated-clusters/scenarios.js";
import { closeZones } from "../test/harness/generated-clusters/variants.js";
import { runBench } from "./report.js";

const hasNearUnpricedZones = ({ policy, isFar, tariff }: Traits) =>
  policy === "near-db" && !isFar && tariff !== "AWS" && tariff !== "Google Cloud";
const KINDS: readonly [name: string, minPercent: number, includes: (traits: Traits) => boolean][] = [
  ["all clusters", 90, () => true],
  ["zones as datacenters, jobs in all", 85, ({ hasDatacenters, boundShare }) => hasDatacenters && boundShare === 0],
  ["near zones without a price between them", 85, hasNearUnpricedZones],
  ["the same after the database has moved", 85, (traits) => hasNearUnpricedZones(traits) && traits.hasDatabaseMoved],
  ["80 % load", 85, ({ loadRatio }) => loadRatio === 0.8],
  ["spread algorithm", 85, ({ algorithm }) => algorithm === "spread"],
  ["jobs bound to one datacenter", 75, ({ boundShare }) => boundShare === 1],
];

function row(what: string, over: readonly unknown[], value: number, target = "") {
  return { what, clusters: over.length, value: Number.isNaN(value) ? null : value, target };
}

function gainOf(outcomes: readonly Outcome[]): number {
  return gainPercent(
    outcomes.map(({ alone, ranked, best }) => ({ alone: alone.cost, ranked: ranked.cost, best: best.cost })),
  );
}

function deploymentRows(outcomes: readonly Outcome[]) {
  const gainful = outcomes.filter(({ canGain }) => canGain);
  const lossy = outcomes.filter(({ cluster }) => cluster.hasLossyNode);
  const onLossy = (way: "alone" | "ranked") => sum(lossy.map((one) => one[way].lossyShare));
  const zoned = gainful.filter(({ cluster }) => cluster.policy === "near-db" && cluster.boundShare === 0);
  const inOneZone = (way: "alone" | "ranked") => (100 * sum(zoned.map((one) => one[way].oneZoneShare))) / zoned.length;
  return [
    ...KINDS.map(([name, minPercent, includes]) => {
      const some = gainful.filter(({ cluster }) => includes(cluster));
      return row(`Gain, %: ${name}`, some, gainOf(some), `≥ ${minPercent}`);
    }),
    row("Clusters worse than with Nomad alone", gainful, gainful.filter((one) => one.isWorseThanAlone).length, "0"),
    row("Allocations on a lossy node, against Nomad alone", lossy, onLossy("ranked") / onLossy("alone"), "≤ 0.33"),
    row("Clusters whose lossy node had rank 1", lossy, lossy.filter((one) => one.wasLossyNodeBest).length, "0"),
    row("Groups of near-db in a single zone, %", zoned, inOneZone("ranked")),
    row("The same with Nomad alone, %", zoned, inOneZone("alone")),
  ];
}

await runBench({ clusters: 600, scenarios: 100, regions: 100, seed: FIRST_UNSEEN_SEED }, async (flags, signal) => {
  const playAll = async <T>(count: number, play: (seed: number) => Promise<T>) => {
    const results: T[] = [];
    for (let seed = flags.seed; seed < flags.seed + count; seed++) {
      signal.throwIfAborted();
      results.push(await play(seed));
    }
    return results;
  };
  const outcomes = await playAll(flags.clusters, (seed) => playDeployments(generateCluster(seed)));
  const days = await playAll(flags.scenarios, playSteadyDay);
  const equal = await playAll(flags.scenarios, playEqualSites);
  const failovers = (await playAll(flags.scenarios, playFailover)).filter((one) => one !== undefined);
  const closeZoneRows = async (hasZoneRule: boolean) => {
    const title = `Close zones, ${hasZoneRule ? "--near" : "without the zone rule"}`;
    const played = await playAll(flags.regions, (seed) =>
      playDeployments(generateCluster(seed, closeZones(seed, hasZoneRule))),
    );
    const gainful = played.filter(({ canGain }) => canGain);
    const unlabelled = gainful.filter(({ cluster }) => !cluster.hasLabels);
    const writes = await playAll(flags.regions / 2, (seed) => playSteadyDay(seed, closeZones(seed, hasZoneRule)));
    return [
      row(`${title}: gain, %`, gainful, gainOf(gainful), hasZoneRule ? "≥ 90" : ""),
      row(`${title}: gain without labels, %`, unlabelled, gainOf(unlabelled)),
      row(`${title}: writes per node and day`, writes, sum(writes) / writes.length),
    ];
  };
  const futileShare = sum(failovers.map(({ futileStops }) => futileStops)) / sum(failovers.map(({ stops }) => stops));
  return {
    title: "Placement on generated clusters",
    method: `Simulated, from seed ${flags.seed}. A gain of 0 is Nomad alone, and 100 puts each allocation on the best node with room.`,
    columns: [
      { key: "what", heading: "what" },
      { key: "clusters", heading: "clusters" },
      { key: "value", heading: "value", digits: 2 },
      { key: "target", heading: "target" },
    ],
    rows: [
      ...deploymentRows(outcomes),
      ...(await closeZoneRows(true)),
      ...(await closeZoneRows(false)),
      row("Steady day: writes per node", days, sum(days) / days.length, "≤ 0.1"),
      row(
        "Steady day: clusters without a write, %",
        days,
        (100 * days.filter((one) => one === 0).length) / days.length,
        "≥ 90",
      ),
      row(
        "Equal sites: clusters in which a node lost rank 1",
        equal,
        equal.filter((one) => one.hasLostBestRank).length,
        "0",
      ),
      row("Equal sites: allocations moved off such nodes", equal, sum(equal.map(({ stops }) => stops)), "0"),
      row("Failover: gain of following, %", failovers, gainPercent(failovers)),
      row("Failover: moves that gained nothing, %", failovers, 100 * futileShare),
    ],
  };
});
