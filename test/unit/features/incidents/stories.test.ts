import { generateStory, generateZoneStory, nameOf } from "../../../harness/pager-stories/generate.js";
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

/** In the first three, the nodes' last records are still valid at the boot, and Consul needs a minute to notice that the sidecars are missing. */
const ZONE_SEEDS = [15_838, 79_190, 221_732, 7_919, 39_595];

test.each(ZONE_SEEDS)(
  "createIncidents: a zone whose Consul agents return before its sidecars pages once, in story %i",
  async (seed) => {
    const story = generateZoneStory(seed);
    const { heard } = await playStory(story);
    const posts = [...new Map(heard.map((one) => [one.post, one])).values()];
    expect(posts.map(({ status }) => status)).toEqual(["firing", "resolved"]);
    const namedNodes = /zone-small is down or cut off\. (.*) do not answer/.exec(posts[0]!.text)![1]!.split(/, | and /);
    expect(namedNodes).toEqual(story.smallZone!.map(nameOf).sort());
  },
  60_000,
);
