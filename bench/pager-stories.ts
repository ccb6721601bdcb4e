/**
 * Plays generated stories through incidents to a receiver, and counts those in which a property fails
 * (test/harness/pager-stories). Seeds below 100,000 are for tuning. With `--stories 1`, it prints every message.
 */
import { generateStory } from "../test/harness/pager-stories/generate.js";
import { playStory } from "../test/harness/pager-stories/play.js";
import { heardText, PROPERTIES } from "../test/harness/pager-stories/properties.js";
import { runBench } from "./report.js";

await runBench({ first: 201_000, stories: 200 }, async ({ first, stories }, signal) => {
  const failures: string[] = [];
  let seed = first;
  for (; seed < first + stories && !signal.aborted; seed += 1) {
    const night = await playStory(generateStory(seed));
    if (seed % 10 === 0) console.error(`At seed ${seed}`);
    if (stories === 1) console.error([JSON.stringify(night.story), ...night.heard.map(heardText)].join("\n"));
    for (const [property, check] of Object.entries(PROPERTIES)) {
      const violations = check(night);
      if (violations.length === 0) continue;
      failures.push(property);
      console.error(`Seed ${seed} fails "${property}": ${violations.slice(0, 3).join("; ")}`);
    }
  }
  return {
    title: "Stories of incidents and messages",
    method: `${seed - first} stories from seed ${first}, in virtual time.`,
    columns: [
      { key: "property", heading: "property" },
      { key: "fails", heading: "fails in", digits: 0 },
    ],
    rows: Object.keys(PROPERTIES).map((property) => ({
      property,
      fails: failures.filter((one) => one === property).length,
    })),
  };
});
