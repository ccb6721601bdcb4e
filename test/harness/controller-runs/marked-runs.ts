/** Adds to any scenario a token that may mark, jobs without a delay, a selection that changes, and trouble after marks. */
import { pick, seededRandom } from "../seeded-random.js";
import { between, type Fault, JOBS_START_AT_MS, MINUTE_MS, type Scenario } from "./generate.js";

export function withMarks(scenario: Scenario): Scenario {
  const random = seededRandom(scenario.seed + 2 ** 26);
  const jobs = [...new Set(scenario.groups.map(({ job }) => job))];
  for (const job of jobs) job.isSelected = job.rebalances === true && random() < 0.7;
  const groups = scenario.groups.map((group) =>
    group.checks === "nomad" ? group : { shutdownDelayMs: pick([0, 0, 0, 10_000], random), ...group },
  );
  const draw = (kind: Fault["kind"], atMs: number, forMs: number): Fault => ({
    kind,
    atMs,
    forMs,
    seed: Math.floor(2 ** 32 * random()),
  });
  const { quietAtMs } = scenario;
  // Most moves come about five minutes after the scenario's last fault, so these faults must last longer to meet them.
  const lastsForMs = quietAtMs + between(2 * MINUTE_MS, 12 * MINUTE_MS, random);
  const changeSelection = (kind: Fault["kind"]) =>
    draw(kind, between(JOBS_START_AT_MS + 1_000, lastsForMs, random), between(MINUTE_MS, 10 * MINUTE_MS, random));
  const faults = [
    draw("trouble after marks", JOBS_START_AT_MS + 1_000, lastsForMs),
    changeSelection("job left out of the selection"),
    changeSelection("job excepted from the selection"),
  ].filter(({ kind }) => (kind === "trouble after marks" || jobs.some((job) => job.rebalances)) && random() < 0.6);
  return {
    ...scenario,
    groups,
    // An agent whose token cannot read the service never removes a mark, and leaves that to the leader.
    fullSyncIntervalsMs: Array.from({ length: scenario.nodes }, () =>
      random() < 0.5 ? undefined : between(30_000, 2 * MINUTE_MS, random),
    ),
    faults: [...scenario.faults, ...faults],
    quietAtMs: Math.max(quietAtMs, ...faults.map(({ atMs, forMs = 0 }) => atMs + forMs + 1_000)),
  };
}
