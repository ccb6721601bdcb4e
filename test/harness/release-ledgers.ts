/**
 * Gets a ledger with an open move for each goal from an earlier release. On real agents, the waits of all goals would take
 * an hour, so the release's own controllers play its generated runs in virtual time (controller-runs/).
 */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { playScenario } from "./controller-runs/play.js";
import type { ModelConsul } from "./model-consul.js";
import { LEDGER_GOALS } from "./release-fixtures.js";

const GENERATORS = { zones: "generateZones", "rebalanced-jobs": "generateRebalanced", generate: "generateScenario" };
const MAX_SEED = 100;

type Generators = Record<string, (seed: number) => Parameters<typeof playScenario>[0]>;
type Move = { goal?: string };

/** Returns each goal's ledger as the release wrote it to Consul. Builds the release's harness in `project`. */
export async function ledgersByGoal(project: string): Promise<Map<string, string>> {
  const load = async <T>(path: string) => (await import(pathToFileURL(join(project, path)).href)) as T;
  await (await load<{ buildForTests: () => Promise<void> }>("scripts/build.mjs")).buildForTests();
  const harness = <T>(name: string) => load<T>(`build/test/harness/${name}.js`);
  const play = (await harness<{ playScenario: typeof playScenario }>("controller-runs/play")).playScenario;
  const written = watchLedger((await harness<{ ModelConsul: typeof ModelConsul }>("model-consul")).ModelConsul);

  const ledgers = new Map<string, string>();
  for (let seed = 1; seed <= MAX_SEED; seed++)
    for (const [file, name] of Object.entries(GENERATORS)) {
      await play((await harness<Generators>(`controller-runs/${file}`))[name]!(seed));
      for (const goal of LEDGER_GOALS) {
        // The last one has the longest history.
        const ledger = written.findLast((text) => openMoves(text).some((move) => move.goal === goal));
        if (ledger !== undefined && !ledgers.has(goal)) ledgers.set(goal, ledger);
      }
      if (ledgers.size === LEDGER_GOALS.length) return ledgers;
      written.length = 0;
    }
  throw new Error(`The runs had moves only for ${[...ledgers.keys()].join(", ")}`);
}

/** Returns a list to which each write of the ledger adds its value. */
function watchLedger({ prototype }: typeof ModelConsul): string[] {
  const written: string[] = [];
  // oxlint-disable-next-line unbound-method -- it is called with its instance below
  const { api } = prototype;
  prototype.api = function (...args) {
    const calls = api.apply(this, args);
    return {
      ...calls,
      kvPut: (key, value, options) => {
        if (key.endsWith("/eligibility")) written.push(Buffer.from(value).toString());
        return calls.kvPut(key, value, options);
      },
    };
  };
  return written;
}

function openMoves(ledger: string): Move[] {
  const { move, replacing = [] } = JSON.parse(ledger) as { move?: Move; replacing?: Move[] };
  return move === undefined ? replacing : [move, ...replacing];
}
