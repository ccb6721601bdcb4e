/** Plays many generated runs of two controllers. test/README.md says how to replay a seed. */
import { generateScenario } from "../harness/controller-runs/generate.js";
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
