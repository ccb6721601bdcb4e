/**
 * Plays generated stories on the simulated network, and gives the share of them in which each property of the diagnosis
 * holds (test/harness/stories). Seeds below 100,000 are for tuning. The default seeds are kept for measuring.
 * Each story's result is printed as it comes, and an interrupted run reports the stories that it has finished.
 *
 *   --first SEED --stories N   the range of seeds
 *   --workers N                how many threads play the stories
 *   --replay SEED              prints one story with each change of its findings and checks; a named story works too
 *   --dump DIRECTORY           writes the nodes' records at the first violation of each property, as JSON that
 *                              `clusterHealthOf` and `diagnoseCluster` accept
 */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { generateStory } from "../test/harness/stories/generate.js";
import { NAMED_STORIES } from "../test/harness/stories/named-stories.js";
import { type Look, playStory } from "../test/harness/stories/play.js";
import { findingKey, PROPERTIES, type Violation } from "../test/harness/stories/properties.js";
import { type Story, storyText } from "../test/harness/stories/story.js";
import { type Report, runBench } from "./report.js";

const DEFAULTS = { first: 103_000, stories: 500, workers: 1, replay: "", dump: "" };

interface Outcome {
  seed: number;
  /** The entry of a property is absent if it does not apply to the story. */
  holds: Record<string, boolean>;
}

interface Job {
  seeds: number[];
  dump: string;
}

async function measure(flags: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const { first, stories, workers, replay, dump } = flags;
  if (workers === 0) throw new RangeError("--workers 0: at least one thread is needed");
  const jobs = Array.from({ length: workers }, (): Job => ({ seeds: [], dump }));
  for (let i = 0; i < stories; i += 1) jobs[i % workers]?.seeds.push(first + i);
  const outcomes: Outcome[] = [];
  const inWorker = async (job: Job): Promise<void> => {
    const worker = new Worker(new URL(import.meta.url), { workerData: job });
    worker.on("message", (outcome: Outcome) => outcomes.push(outcome));
    signal.addEventListener("abort", () => void worker.terminate());
    await once(worker, "exit");
  };
  if (replay === "") await Promise.all(jobs.map(inWorker));
  else outcomes.push(await replayStory(replay, dump));
  const { user, system } = process.cpuUsage();
  const played = replay === "" ? `${outcomes.length} stories from seed ${first} on` : `story ${replay}`;
  return {
    title: "Properties of the diagnosis over generated stories",
    method: `Method: ${played} in virtual time, which took ${Math.round((user + system) / 1e6)} s of CPU time.`,
    columns: [
      { key: "property", heading: "Property" },
      { key: "stories", heading: "Stories to which it applies" },
      { key: "holdsPercent", heading: "Holds, %", digits: 1 },
      { key: "failingSeeds", heading: "Failing seeds" },
    ],
    rows: Object.keys(PROPERTIES).map((property) => {
      const applying = outcomes.filter(({ holds }) => property in holds);
      const failing = applying.filter(({ holds }) => holds[property] === false).map(({ seed }) => seed);
      const holdsPercent = applying.length === 0 ? null : 100 * (1 - failing.length / applying.length);
      return {
        property,
        stories: applying.length,
        holdsPercent,
        failingSeeds: failing.sort((a, b) => a - b).join(" "),
      };
    }),
  };
}

async function replayStory(which: string, dump: string): Promise<Outcome> {
  const story = /^\d+$/.test(which)
    ? generateStory(Number(which))
    : NAMED_STORIES.find(({ name }) => name.includes(which));
  if (story === undefined) throw new RangeError(`--replay ${which}: neither a seed nor a part of a story's name`);
  const looks = await playStory(story);
  const texts = looks.map(lookText);
  const changes = looks.flatMap(({ atS }, i) => (texts[i] === texts[i - 1] ? [] : [`${atS} s, ${texts[i]}`]));
  console.error([storyText(story), ...changes].join("\n"));
  return judge(story, looks, dump);
}

function lookText({ phase, isSettled, verdict, checks }: Look): string {
  const own = checks.flatMap(({ node, state = "good" }) => (state === "good" ? [] : [`${node} ${state}`]));
  const findings = verdict.findings.map(findingKey).sort().join("; ") || "no finding";
  return `${phase}${isSettled ? " (settled)" : ""}: ${findings}${own.length === 0 ? "" : ` | checks: ${own.join(", ")}`}`;
}

/** Checks all properties, and prints the story if one is violated. */
function judge(story: Story, looks: readonly Look[], dump: string): Outcome {
  const holds: Outcome["holds"] = {};
  const lines: string[] = [];
  for (const [i, [property, check]] of Object.entries(PROPERTIES).entries()) {
    const violations = check(story, looks);
    if (violations !== undefined) holds[property] = violations.length === 0;
    const [violation] = violations ?? [];
    if (violation === undefined) continue;
    const { look, reason } = violation;
    const count = new Set(violations?.map((each) => each.look)).size;
    lines.push(`  FAILS "${property}" at ${look.atS} s (${look.phase}, ${count} looks): ${reason}`);
    if (dump !== "") writeDump(dump, `${story.seed}-${i + 1}.json`, story, violation);
  }
  console.error(lines.length === 0 ? `Seed ${story.seed}: all hold` : [storyText(story), ...lines].join("\n"));
  return { seed: story.seed, holds };
}

function writeDump(directory: string, file: string, story: Story, { look, reason }: Violation): void {
  const plain = (_: string, value: unknown): unknown => (value instanceof Uint8Array ? [...value] : value);
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, file), JSON.stringify({ story: storyText(story), reason, silent: [], ...look }, plain));
}

if (isMainThread) await runBench(DEFAULTS, measure);
else {
  const { seeds, dump } = workerData as Job;
  for (const story of seeds.map(generateStory)) parentPort?.postMessage(judge(story, await playStory(story), dump));
}
