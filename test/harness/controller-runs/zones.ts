/** Moves a generated scenario into labelled zones. Most groups get the blocks of `--spread`, and whole zones lose power. */
import { pick, seededRandom } from "../seeded-random.js";
import { between, type Fault, generateScenario, type GroupSpec, MINUTE_MS, type Scenario } from "./generate.js";

export function generateZones(seed: number): Scenario {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 29);
  const nodes = pick([4, 5, 5, 6, 6, 7], random);
  const withSpread = (group: GroupSpec): GroupSpec => ({
    ...group,
    hasSpread: true,
    hasGuard: true,
    startsGathered: random() < 0.6,
    count: group.hasDistinctHosts ? group.count : group.count * pick([1, 1, 2], random),
  });
  // A gathered group spreads out about five minutes after its start or a zone's return. Each fault aims at that time.
  let atMs = between(4 * MINUTE_MS, 8 * MINUTE_MS, random);
  const series = Array.from({ length: pick([1, 2, 3], random) }, (): Fault => {
    const kind = pick(["dead zone", "dead zone", "dead node", "missing database", "drain"] as const, random);
    const fault = {
      kind,
      atMs,
      forMs: between(MINUTE_MS, 10 * MINUTE_MS, random),
      seed: Math.floor(2 ** 32 * random()),
    };
    atMs += fault.forMs + between(3 * MINUTE_MS, 8 * MINUTE_MS, random);
    return fault;
  });
  const slow: Fault = { kind: "slow node", atMs: between(2 * MINUTE_MS, atMs, random), forMs: 15 * MINUTE_MS, seed };
  const faults = [...series, ...[slow, ...base.faults].filter(() => random() < 0.5)];
  return {
    ...base,
    nodes,
    zones: { count: pick([2, 3, 3], random), areClose: random() < 0.7 },
    groups: base.groups.map((group) => (random() < 0.8 ? withSpread(group) : group)),
    failovers: base.failovers
      .filter(() => random() < 0.5)
      .map((failover) => ({ ...failover, node: Math.floor(nodes * random()) })),
    faults,
    quietAtMs: Math.max(base.quietAtMs, ...faults.map((fault) => fault.atMs + (fault.forMs ?? 0) + 1_000)),
  };
}
