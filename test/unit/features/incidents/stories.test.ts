import { generateStory } from "../../../harness/pager-stories/generate.js";
import { playStory } from "../../../harness/pager-stories/play.js";
import { PROPERTIES } from "../../../harness/pager-stories/properties.js";
import { sampled } from "../../../harness/sampling.js";

/** Each of these seeds has found a bug. */
const REGRESSION_SEEDS = [
  201_060, 200_037, 201_011, 201_013, 3_177_009, 3_177_013, 3_177_019, 3_177_103, 3_177_159, 3_177_227, 4_880_332,
];

test.each([...sampled([1, 10, 2], 2), ...REGRESSION_SEEDS])(
  "createIncidents: all properties of the messages hold in story %i",
  async (seed) => {
    const night = await playStory(generateStory(seed));
    expect(night.heard.length).toBeGreaterThan(4);
    const violations = Object.entries(PROPERTIES).flatMap(([name, check]) =>
      check(night).map((one) => `${name}: ${one}`),
    );
    expect(violations).toEqual([]);
  },
  120_000,
);
