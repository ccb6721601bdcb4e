/** Generates a failover with so many following jobs that more than five move at once. Starts then begin to hang. */
import { pick, seededRandom } from "../seeded-random.js";
import { between, type Fault, generateScenario, type GroupSpec, MINUTE_MS, type Scenario } from "./generate.js";

const FAILOVER_AT_MS = 4 * MINUTE_MS;
/** With this many jobs for each client of a zone, either zone has room for all. */
const JOBS_PER_CLIENT = 10;

export function generateManyJobs(seed: number, length: number): Scenario {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 28);
  const groups = Array.from({ length }, (_, i): GroupSpec => ({
    ...(base.groups[0] as GroupSpec),
    job: { id: `job-${i + 1}`, namespace: "default", followsRanks: true, leavesBadHosts: false },
    name: `group-${i + 1}`,
    count: 2,
    minHealthy: 1,
    hasDistinctHosts: false,
    checks: pick(["consul", "nomad"] as const, random),
    hasProxy: false,
    hasStandbys: false,
    hasCheckRestart: false,
    onUpdate: "require_healthy",
    startupMs: between(20_000, 60_000, random),
    minHealthyTimeMs: 10_000,
  }));
  // The hang outlasts the deadline of a replacement, and the pause after it.
  const hang: Fault = {
    kind: "new allocations fail their checks",
    atMs: FAILOVER_AT_MS + between(MINUTE_MS, 8 * MINUTE_MS, random),
    forMs: between(12 * MINUTE_MS, 15 * MINUTE_MS, random),
    seed,
  };
  const newLeader: Fault = {
    kind: "killed leader",
    atMs: hang.atMs + between(-60_000, 60_000, random),
    forMs: MINUTE_MS,
    seed,
  };
  return {
    ...base,
    nodes: 2 * Math.ceil(length / JOBS_PER_CLIENT),
    groups,
    failovers: [{ atMs: FAILOVER_AT_MS, node: 1 }],
    faults: random() < 0.25 ? [hang, newLeader] : [hang],
    quietAtMs: hang.atMs + (hang.forMs ?? 0) + 1_000,
  };
}
