import { generateStory } from "../../../harness/pager-stories/generate.js";
import { playStory } from "../../../harness/pager-stories/play.js";
import { PROPERTIES } from "../../../harness/pager-stories/properties.js";
import { sampled } from "../../../harness/sampling.js";

test.each(sampled([1, 10, 2, 201_060, 200_037], 2))(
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
