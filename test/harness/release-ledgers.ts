/**
 * Gets from an earlier release what its placement leader stores during moves. On real agents, the waits of all goals would take
 * an hour, so the release's own controllers play its generated runs in virtual time (controller-runs/).
 */
import { basename, join } from "node:path";
import { pathToFileURL } from "node:url";
import type { playScenario } from "./controller-runs/play.js";
import type { ModelConsul } from "./model-consul.js";
import { LEDGER_GOALS, movesIn, type StoredLedger } from "./release-fixtures.js";

const GENERATORS = { zones: "generateZones", "rebalanced-jobs": "generateRebalanced", generate: "generateScenario" };
const MAX_SEED = 100;
/** The leader begins its archive at 150 actions, and each job moves twice. */
const JOBS_FOR_ARCHIVE = 80;
const MINUTE_MS = 60_000;

type Scenario = Parameters<typeof playScenario>[0];
type Write = { key: string; value: Buffer };

const isLedger = (matches: (ledger: StoredLedger) => boolean) => (write: Write) =>
  write.key === "eligibility" && matches(JSON.parse(write.value.toString()) as StoredLedger);

/** Each file gets the value of a write that its function accepts. */
const WANTED: Record<string, (write: Write) => boolean> = {
  ...Object.fromEntries(
    LEDGER_GOALS.map((goal) => [`${goal}.json`, isLedger((one) => movesIn(one).some((move) => move.goal === goal))]),
  ),
  "phases.json": isLedger(({ marked = [], move, replacing = [] }) => [marked[0], move, replacing[0]].every(Boolean)),
  "evacuation.json": isLedger(({ move }) => move !== undefined && move.rankReason === undefined),
  "marked-evacuation.json": isLedger(({ marked = [] }) => marked.some(({ rankReason }) => rankReason === undefined)),
  "rebalancing.json": ({ key, value }) => key === "rebalancing" && value.includes('"report"'),
  "archive.gz": ({ key }) => key === "archive",
};

/** Returns the files of a fixture's ledgers/, as the release wrote them to Consul. Builds the release's harness in `project`. */
export async function ledgerFiles(project: string): Promise<Map<string, Buffer>> {
  const load = async <T>(path: string) => (await import(pathToFileURL(join(project, path)).href)) as T;
  await (await load<{ buildForTests: () => Promise<void> }>("scripts/build.mjs")).buildForTests();
  const harness = <T>(name: string) => load<T>(`build/test/harness/${name}.js`);
  const generate = async (file: string, name: string, ...args: unknown[]) =>
    (await harness<Record<string, (...all: unknown[]) => Scenario>>(`controller-runs/${file}`))[name]!(...args);
  const play = (await harness<{ playScenario: typeof playScenario }>("controller-runs/play")).playScenario;
  const writes = watchWrites((await harness<{ ModelConsul: typeof ModelConsul }>("model-consul")).ModelConsul);

  const files = new Map<string, Buffer>();
  const missing = () => Object.keys(WANTED).filter((name) => !files.has(name));
  const collect = async (scenario: Scenario, names: readonly string[]) => {
    writes.length = 0;
    await play(scenario);
    for (const name of names) {
      // The last one has the longest history.
      const found = writes.findLast(WANTED[name]!);
      if (found !== undefined) files.set(name, found.value);
    }
  };
  // This run's ledgers are too large for a fixture.
  const manyJobs = await generate("many-jobs", "generateManyJobs", 1, JOBS_FOR_ARCHIVE);
  await collect({ ...manyJobs, faults: [], quietAtMs: 5 * MINUTE_MS }, ["archive.gz"]);
  for (let seed = 1; seed <= MAX_SEED; seed++) {
    const usual = await Promise.all(Object.entries(GENERATORS).map(([file, name]) => generate(file, name, seed)));
    for (const scenario of [...usual, withEvacuation(await generate("generate", "generateScenario", seed))]) {
      await collect(await generate("marked-runs", "withMarks", scenario), missing());
      if (missing().length === 0) return files;
    }
  }
  throw new Error(`The runs stored nothing for ${missing().join(", ")}`);
}

/** Evacuations are rare in the generated runs, because most jobs follow their ranks off a faulty node first. */
function withEvacuation(scenario: Scenario): Scenario {
  for (const { job } of scenario.groups) Object.assign(job, { followsRanks: false, leavesBadHosts: true });
  const loss = { kind: "lossy node", atMs: 4 * MINUTE_MS, forMs: 8 * MINUTE_MS, seed: scenario.seed } as const;
  return { ...scenario, eligibility: "on", failovers: [], faults: [loss], quietAtMs: loss.atMs + loss.forMs + 1_000 };
}

/** Returns a list to which each write to KV adds its value, and the last part of its key. */
function watchWrites({ prototype }: typeof ModelConsul): Write[] {
  const writes: Write[] = [];
  // oxlint-disable-next-line unbound-method -- it is called with its instance below
  const { api } = prototype;
  prototype.api = function (...args) {
    const calls = api.apply(this, args);
    return {
      ...calls,
      kvPut: (key, value, options) => {
        writes.push({ key: basename(key), value: Buffer.from(value) });
        return calls.kvPut(key, value, options);
      },
    };
  };
  return writes;
}
