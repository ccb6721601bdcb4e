/** Plays many generated runs of two controllers. test/README.md says how to replay a seed. */
import { generateScenario } from "../harness/controller-runs/generate.js";
import { generateManyJobs } from "../harness/controller-runs/many-jobs.js";
import { playScenario } from "../harness/controller-runs/play.js";
import { generateTurnover } from "../harness/controller-runs/turnover.js";
import { generateZones } from "../harness/controller-runs/zones.js";

const SEEDS = Array.from({ length: 200 }, (_, i) => i + 1);

test.each(SEEDS)("two controllers: safety, bounded harm and recovery hold in run %i", async (seed) => {
  const { violations } = await playScenario(generateScenario(seed));
  expect(violations).toEqual([]);
});

// In the last of these runs, all ranked clients vanish while nobody leads.
test.each([...SEEDS.slice(0, 40), 912_092])(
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
