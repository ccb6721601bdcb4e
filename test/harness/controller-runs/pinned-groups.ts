/** Gives the jobs of a generated scenario one more group, which is pinned to a client that dies for good. */
import { pick, seededRandom } from "../seeded-random.js";
import { between, type Fault, generateScenario, type GroupSpec, MINUTE_MS, type Scenario, zoneOf } from "./generate.js";

export function generatePinned(seed: number): Scenario {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 27);
  // Each zone keeps two clients, and the controllers run on the first two.
  const nodes = 6;
  const victim = pick([4, 5], random);
  const firstOfEachJob = base.groups.filter(({ job }, i) => base.groups.findIndex((one) => one.job === job) === i);
  const pinned = firstOfEachJob.map((group): GroupSpec => ({
    ...group,
    name: `pinned-${group.name}`,
    count: 1,
    minHealthy: undefined,
    pinnedTo: victim,
  }));
  const death: Fault = {
    kind: "dead node",
    node: victim,
    atMs: between(2 * MINUTE_MS, 4 * MINUTE_MS, random),
    forMs: undefined,
    seed,
  };
  return {
    ...base,
    nodes,
    groups: [...base.groups, ...pinned],
    failovers: base.failovers.map(({ atMs, node }) => ({ atMs, node: node === victim ? zoneOf(node) : node })),
    // A group with `distinct_hosts` would not fit beside a second dead client, and the pinned group must keep its count.
    faults: [death, ...base.faults.filter(({ kind, forMs }) => forMs !== undefined && kind !== "scaling")],
  };
}
