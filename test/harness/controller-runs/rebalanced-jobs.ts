/** Generates scenarios in which jobs have their own spreads, a zone returns, and the clients are drained one after another. */
import { pick, seededRandom, shuffled } from "../seeded-random.js";
import { between, type Fault, generateScenario, type GroupSpec, MINUTE_MS, type Scenario } from "./generate.js";

export function generateRebalanced(seed: number): Scenario {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 24);
  const nodes = pick([4, 5, 6, 6, 7], random);
  const job = (group: GroupSpec) => Object.assign(group.job, { rebalances: true });
  const groups = base.groups.slice(0, 3).map((group): GroupSpec => {
    const shape = { job: job(group), count: pick([3, 4, 6, 6], random), minHealthy: undefined, hasGuard: true };
    const blocks = pick(
      [
        { hasNoPolicy: true, ownSpread: "zone" },
        { hasNoPolicy: true, ownSpread: "zone" },
        { hasNoPolicy: true, ownSpread: "client" },
        { hasNoPolicy: true },
        { hasSpread: true },
      ] as const,
      random,
    );
    return {
      ...group,
      ...shape,
      ...blocks,
      hasDistinctHosts: false,
      hasStandbys: false,
      // A group whose service has no check is never moved.
      hasProxy: group.hasProxy && group.checks !== "none",
      startupMs: Math.min(group.startupMs, 40_000),
    };
  });
  let atMs = between(3 * MINUTE_MS, 5 * MINUTE_MS, random);
  const next = (kind: Fault["kind"], node: number, forMs: number, gapMs: number): Fault => {
    const fault = { kind, node, atMs, forMs, seed };
    atMs += forMs + gapMs;
    return fault;
  };
  const clients = shuffled([...Array(nodes).keys()], random);
  // An outage outlasts the five minutes that Nomad grants its clients after an election.
  const outage = () =>
    next(
      "dead zone",
      clients[0]!,
      between(6 * MINUTE_MS, 9 * MINUTE_MS, random),
      between(MINUTE_MS, 9 * MINUTE_MS, random),
    );
  const drain = (node: number) =>
    next("drain", node, between(MINUTE_MS, 3 * MINUTE_MS, random), between(0, 2 * MINUTE_MS, random));
  const kind = pick(["zone", "zone", "drains", "both"], random);
  const series = [...(kind === "drains" ? [] : [outage()]), ...(kind === "zone" ? [] : clients.map(drain))];
  // The other faults begin when the rebalancing is due, and include changes of the leader.
  const others = base.faults
    .filter(({ forMs }) => forMs !== undefined && random() < 0.25)
    .map((fault) => ({ ...fault, atMs: atMs + between(-2 * MINUTE_MS, 4 * MINUTE_MS, random) }));
  const faults = [...series, ...others];
  return {
    ...base,
    nodes,
    zones: { count: pick([2, 3, 3], random), areClose: random() < 0.7 },
    groups,
    failovers: random() < 0.4 ? [{ atMs: between(4 * MINUTE_MS, atMs, random), node: pick(clients, random) }] : [],
    faults,
    quietAtMs: Math.max(atMs, ...faults.map((fault) => fault.atMs + (fault.forMs ?? 0) + 1_000)),
  };
}

/** All jobs are only selected, and a client loses packets for long enough to become ineligible. */
export function generateFaulty(seed: number): Scenario {
  const base = generateRebalanced(seed);
  const random = seededRandom(seed + 2 ** 27);
  const groups = base.groups.map((group) => {
    Object.assign(group.job, { followsRanks: false, leavesBadHosts: false, isSelected: true });
    return { ...group, hasNoPolicy: true, hasSpread: false };
  });
  const atMs = between(3 * MINUTE_MS, 5 * MINUTE_MS, random);
  const forMs = between(6 * MINUTE_MS, 15 * MINUTE_MS, random);
  // The other faults meet the moves off the client.
  const others = base.faults
    .filter(({ kind }) => kind !== "dead zone" && kind !== "drain")
    .map((fault) => ({ ...fault, atMs: atMs + between(MINUTE_MS, 4 * MINUTE_MS, random) }));
  const faults: Fault[] = [{ kind: "lossy node", atMs, forMs, seed }, ...others];
  const quietAtMs = Math.max(...faults.map((fault) => fault.atMs + (fault.forMs ?? 0) + 1_000));
  return { ...base, eligibility: "on", groups, failovers: [], faults, quietAtMs };
}
