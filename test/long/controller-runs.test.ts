/** Plays many generated runs of two controllers. test/README.md says how to replay a seed. */
import { generateFull, generateFullNearZone, generateReturn } from "../harness/controller-runs/full-clients.js";
import { generateScenario, type Scenario } from "../harness/controller-runs/generate.js";
import { generateManyJobs } from "../harness/controller-runs/many-jobs.js";
import { withMarks } from "../harness/controller-runs/marked-runs.js";
import { generatePinned } from "../harness/controller-runs/pinned-groups.js";
import { playScenario, type Run } from "../harness/controller-runs/play.js";
import { generateRebalanced } from "../harness/controller-runs/rebalanced-jobs.js";
import { generateTargetChange, playTargetChange } from "../harness/controller-runs/target-changes.js";
import { generateTurnover } from "../harness/controller-runs/turnover.js";
import { generateZones } from "../harness/controller-runs/zones.js";
import { sum } from "../harness/generated-clusters/costs.js";

const SEEDS = Array.from({ length: 200 }, (_, i) => i + 1);

test.each(SEEDS)("two controllers: safety, bounded harm and recovery hold in run %i", async (seed) => {
  const { violations } = await playScenario(generateScenario(seed));
  expect(violations).toEqual([]);
});

// The last four runs have rare cases that properties/loans.ts must allow.
test.each([...SEEDS.slice(0, 40), 912_092, 951_045, 954_005, 954_026])(
  "two controllers: all properties hold in run %i, while clients come and go",
  async (seed) => {
    const { violations, loans } = await playScenario(generateTurnover(seed));
    expect(violations).toEqual([]);
    expect(loans).toBeGreaterThan(0);
  },
);

test.each(SEEDS.slice(0, 60))("two controllers: all properties hold in run %i, with --spread", async (seed) => {
  const { violations } = await playScenario(generateZones(seed));
  expect(violations).toEqual([]);
});

test.each(SEEDS.slice(0, 40))("two controllers: run %i comes to rest after an outage or drains", async (seed) => {
  expect((await playScenario(generateRebalanced(seed))).violations).toEqual([]);
});

test.each(SEEDS.slice(0, 30))("two controllers: all properties hold in runs %i, with marks", async (seed) => {
  for (const generate of [generateScenario, generateRebalanced])
    expect((await playScenario(withMarks(generate(seed)))).violations).toEqual([]);
});

test("two controllers: a leader that was frozen during a failover and its return reports the return", async () => {
  expect((await playScenario(withMarks(generateScenario(1_697_035)))).violations).toEqual([]);
});

test.each(SEEDS.slice(0, 30))("two controllers: all properties hold in run %i, with pinned groups", async (seed) => {
  expect((await playScenario(generatePinned(seed))).violations).toEqual([]);
});

test.each([
  { seed: 1, jobs: 40, limit: 5 },
  { seed: 2, jobs: 100, limit: 10 },
  { seed: 3, jobs: 220, limit: 20 },
])(
  "two controllers: at most $limit of $jobs jobs lack a replacement when starts begin to hang",
  async ({ seed, jobs, limit }) => {
    const { violations, maxOpenMoves } = await playScenario(generateManyJobs(seed, jobs));
    expect(violations).toEqual([]);
    expect(maxOpenMoves).toBe(limit);
  },
  900_000,
);

// Each run fails without its safeguard. After a change of the generator, choose such seeds again.
test.each([
  { seed: 90, safeguard: "a group without the guard waits an hour after a miss on a faulty client" },
  { seed: 15_201, safeguard: "one inward miss is enough beside a crowded near client" },
  { seed: 209, safeguard: "failed outward moves count toward the limit" },
  { seed: 792, safeguard: "a flaky far client must stay healthy for longer" },
])("two controllers: $safeguard", async ({ seed }) => {
  expect((await playScenario(generateFull(seed))).violations).toEqual([]);
});

const SERIES_TIMEOUT_MS = 1_800_000;

/** Checks the properties of each run, and returns the following groups that have the blocks of `--spread`. */
async function spreadGroupsOf(generate: (seed: number) => Scenario, runs: number): Promise<Run["groups"]> {
  const all: Run["groups"] = [];
  for (const seed of SEEDS.slice(0, runs)) {
    const { violations, groups } = await playScenario(generate(seed));
    expect({ seed, violations }).toEqual({ seed, violations: [] });
    all.push(...groups.filter(({ hasSpread }) => hasSpread));
  }
  return all;
}

test(
  "two controllers: on full clients, at most a tenth of the groups with the spread are given up",
  async () => {
    const groups = await spreadGroupsOf(generateFull, 40);
    expect(groups.filter(({ hasGivenUp }) => hasGivenUp).length / groups.length).toBeLessThanOrEqual(0.1);
  },
  SERIES_TIMEOUT_MS,
);

test(
  "two controllers: beside a full near zone, the spread crowds a client hardly more than Nomad alone",
  async () => {
    const groups = await spreadGroupsOf(generateFullNearZone, 30);
    const excess = sum(groups.map(({ busiest, busiestAlone }) => busiest - busiestAlone));
    expect(excess / sum(groups.map(({ count }) => count))).toBeLessThanOrEqual(0.1);
  },
  SERIES_TIMEOUT_MS,
);

test(
  "two controllers: after an empty zone has returned, at most a tenth of the pairs and no larger group stay in one zone",
  async () => {
    const groups = await spreadGroupsOf(generateReturn, 40);
    const pairs = groups.filter(({ count }) => count === 2);
    const inOneZone = groups.filter(({ near, count }) => near === 0 || near === count);
    expect(pairs.length).toBeGreaterThanOrEqual(20);
    expect(inOneZone.filter(({ count }) => count > 2)).toEqual([]);
    expect(inOneZone.length / pairs.length).toBeLessThanOrEqual(0.1);
  },
  SERIES_TIMEOUT_MS,
);

test.each(SEEDS.slice(0, 60))("two controllers: all properties hold in run %i, with a timed failover", async (seed) => {
  const { violations } = await playTargetChange(generateTargetChange(seed));
  expect(violations).toEqual([]);
});
