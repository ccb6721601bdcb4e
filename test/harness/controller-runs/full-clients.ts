/** Generates scenarios in which other work fills the clients, so that Nomad's bin packing competes with the blocks. */
import { NODE_CAPACITY } from "../generated-clusters/scheduler.js";
import { pick, type Random, seededRandom } from "../seeded-random.js";
import { ALLOCATION_SIZE, between, type Fault, type GroupSpec, MINUTE_MS, type Scenario, zoneOf } from "./generate.js";
import { generateZones } from "./zones.js";

/** The clients are 5 to 95 % full, a zone often has only one, and one fault repeats or lasts for hours. */
export function generateFull(seed: number): Scenario {
  const base = generateZones(seed);
  const random = seededRandom(seed + 2 ** 27);
  const nodes = pick([3, 3, 4, 5, 6, 7], random);
  const zoneCount = pick([2, 3, 3], random);
  const isNearFull = random() < 0.3;
  const loads = Array.from({ length: nodes }, (_, node) =>
    drawLoad(isNearFull && zoneOf(node, zoneCount) === 0 ? 90 : 5, 95, random),
  );
  const groups = base.groups.map((group) => ({ ...group, count: pick([2, 3, 3, 4, 6, 8], random) }));
  const faults = drawLongFault(nodes, random);
  const quietAtMs = Math.max(...faults.map(({ atMs, forMs = 0 }) => atMs + forMs)) + 1_000;
  const failover = { atMs: between(4 * MINUTE_MS, quietAtMs, random), node: Math.floor(nodes * random()) };
  return {
    ...base,
    nodes,
    loads,
    zones: { count: zoneCount, areClose: random() < 0.7 },
    // Nomad cannot choose an ineligible client, which would leave nothing to do for the blocks.
    eligibility: pick(["on", "off", "off", "off"] as const, random),
    groups: thatFit(groups, loads),
    failovers: random() < 0.4 ? [failover] : [],
    faults,
    quietAtMs,
  };
}

/** The jobs have the blocks of `--spread`, and start in a zone that is 50 to 85 % full. Then the empty other one returns. */
export function generateReturn(seed: number): Scenario {
  const base = generateZones(seed);
  const random = seededRandom(seed + 2 ** 26);
  const nodes = pick([3, 4, 4, 5, 6, 8], random);
  const emptyZone = pick([0, 1, 1], random);
  const isEmpty = (node: number) => zoneOf(node) === emptyZone;
  const loads = Array.from({ length: nodes }, (_, node) => (isEmpty(node) ? 0 : drawLoad(50, 85, random)));
  const groups = base.groups.map((group) => ({
    ...group,
    count: pick([2, 2, 2, 3, 3, 4, 5, 6], random),
    hasSpread: true,
    hasGuard: true,
  }));
  const fault: Fault = { kind: "dead zone", atMs: 1_000, forMs: 8 * MINUTE_MS, seed, node: emptyZone };
  return {
    ...base,
    nodes,
    loads,
    zones: { count: 2, areClose: random() < 0.7 },
    groups: thatFit(
      groups,
      loads.filter((_, node) => !isEmpty(node)),
    ),
    failovers: [],
    faults: [fault],
    quietAtMs: 9 * MINUTE_MS,
  };
}

/** Nothing fails, and the near zone has room for only one allocation of a large group with the blocks of `--spread`. */
export function generateFullNearZone(seed: number): Scenario {
  const base = generateZones(seed);
  const random = seededRandom(seed + 2 ** 25);
  const farLoad = () => drawLoad(5, 50, random);
  const loads = [95, farLoad(), farLoad(), 100, farLoad(), farLoad()];
  const group = base.groups[0] as GroupSpec;
  const job = { ...group.job, followsRanks: true };
  return {
    ...base,
    nodes: loads.length,
    loads,
    zones: { count: 3, areClose: random() < 0.7 },
    groups: thatFit(
      [{ ...group, job, count: pick([6, 8, 12], random), hasSpread: true, hasGuard: true, startsGathered: false }],
      loads,
    ),
    failovers: [],
    faults: [],
    quietAtMs: 2 * MINUTE_MS,
  };
}

function drawLoad(min: number, max: number, random: Random): number {
  return Math.round(min + (max - min) * random());
}

/** Keeps up to three groups, and changes them so that only the blocks and the room decide where they run. */
function thatFit(groups: readonly GroupSpec[], loads: readonly number[]): GroupSpec[] {
  let room = loads.reduce((sum, load) => sum + Math.floor((NODE_CAPACITY - load) / ALLOCATION_SIZE), 0);
  return groups.slice(0, 3).flatMap((group) => {
    const count = Math.min(group.count, room);
    room -= count;
    return count < 2 ? [] : { ...group, count, minHealthy: 1, hasDistinctHosts: false, hasStandbys: false };
  });
}

function drawLongFault(nodes: number, random: Random): Fault[] {
  const first = {
    atMs: between(3 * MINUTE_MS, 8 * MINUTE_MS, random),
    seed: Math.floor(2 ** 32 * random()),
    node: Math.floor(nodes * random()),
  };
  const repeated = (kind: Fault["kind"]) => {
    const periodMs = between(11 * MINUTE_MS, 18 * MINUTE_MS, random);
    return [0, 1, 2, 3].map((i) => ({ ...first, kind, atMs: first.atMs + i * periodMs, forMs: 4 * MINUTE_MS }));
  };
  const lasting = (kind: Fault["kind"], hours: number) => [{ ...first, kind, forMs: hours * 60 * MINUTE_MS }];
  return pick(
    [
      repeated("lossy node"),
      repeated("lossy node"),
      repeated(pick(["dead node", "dead zone"] as const, random)),
      lasting("lossy node", 0.5),
      lasting("lossy node", 1.25),
      lasting("nothing starts far away", 3.5),
    ],
    random,
  );
}
