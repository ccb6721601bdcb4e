/** Checks the properties of the diagnosis on a few stories. bench/stories.ts plays many more, and replays a seed. */
import { generateStory } from "../../../harness/stories/generate.js";
import { NAMED_STORIES } from "../../../harness/stories/named-stories.js";
import { type Look, playStory } from "../../../harness/stories/play.js";
import { findingKey, PROPERTIES } from "../../../harness/stories/properties.js";
import { faultyHostOf, type Story, storyText } from "../../../harness/stories/story.js";

/**
 * These stories are short. The second has a ramp, a fault that gets worse, and a restart. The third has dead paths
 * everywhere, and a node that blocks its probe port.
 */
const SEEDS = [1, 25, 770_028];

function violationsOf(story: Story, looks: readonly Look[]): string[] {
  return Object.entries(PROPERTIES).flatMap(([property, check]) => {
    const [first] = check(story, looks) ?? [];
    return first === undefined ? [] : [`${storyText(story)}\n${property}: at ${first.look.atS} s, ${first.reason}`];
  });
}

describe("diagnoseCluster and OwnDiagnosis: stories", () => {
  test.each(NAMED_STORIES)("$name", async (story) => {
    const looks = await playStory(story);
    expect(violationsOf(story, looks)).toEqual([]);
    for (const { verdict } of looks.filter(({ isSettled }) => isSettled))
      expect(
        verdict.findings
          .filter(({ level }) => level === "bad")
          .map(findingKey)
          .sort(),
      ).toEqual(story.bad);
  });

  test.each(SEEDS)("all properties hold in the generated story %i", async (seed) => {
    const story = generateStory(seed);
    expect(violationsOf(story, await playStory(story))).toEqual([]);
  });
});

describe("generateStory", () => {
  test("makes at most a quarter of the nodes faulty, and gives no healthy node two faulty links", () => {
    for (let seed = 0; seed < 200; seed += 1) {
      const { size, faults, liar, events = [] } = generateStory(seed);
      const faulty = new Set([...faults.map(faultyHostOf), liar?.host].filter((host) => host !== undefined));
      const ends = faults.flatMap(({ place }) => (place.scope === "link" ? place.hosts : []));
      const isMisconfigured = faults.some(({ kind, place }) => kind === "clock" || place.scope === "clients");
      expect(isMisconfigured ? [1, 2, 3] : [2, 3]).toContain(faults.length);
      expect(4 * faulty.size).toBeLessThanOrEqual(size - events.filter(({ what }) => what === "leave").length);
      expect(new Set([...ends, ...faulty]).size).toBe(ends.length + faulty.size);
    }
  });
});
