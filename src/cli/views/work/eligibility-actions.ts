/** The actions of --nomad-eligibility, as `cluster faults` shows them. */
import { type Action, isLedgerKey, type Ledger, parseLedger } from "../../../features/placement/eligibility/ledger.js";
import type { StoredRecords } from "../../../features/placement/choose/stored-records.js";
import { type Columns, layOut, type TableOptions, withNotes } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";

const WORDS: ReadonlyMap<string, readonly [done: string, dryRun: string]> = new Map([
  ["ineligible", ["made ineligible", "would make ineligible"]],
  ["eligible", ["made eligible", "would make eligible"]],
  ["moved", ["moved off", "would move off"]],
  ["left-to-operator", ["left to the operator", "would leave to the operator"]],
]);

/** The faults are listed without the actions if Consul takes longer. */
const READ_MS = 3_000;

export class ActionList {
  /** Why the last read failed, for people. */
  problem: string | undefined;
  #ledgers: Ledger[] | undefined;

  /** Never rejects. */
  async read(stored: Pick<StoredRecords, "eligibility">): Promise<void> {
    try {
      // An older sidecar answers with its policies.
      const documents = (await stored.eligibility({ timeoutMs: READ_MS })).filter(({ name }) => isLedgerKey(name));
      this.#ledgers = documents.map(({ name, value }) => parseLedger(name, value));
      this.problem = undefined;
    } catch (error) {
      this.#ledgers = undefined;
      const problem = printable(error instanceof Error ? error.message : String(error));
      this.problem = `Cannot read whether --nomad-eligibility has acted: ${problem}`;
    }
  }

  /**
   * The newest first, or null if they could not be read. The action by which a host is still ineligible is listed at
   * any age.
   */
  since(sinceMs: number): Action[] | null {
    const listed = this.#ledgers?.flatMap(({ notes, actions }) => {
      const lasting = notes
        .filter(({ phase }) => phase === "ineligible")
        .map((note) => actions.findLast(({ node, what }) => node === note.node && what === "ineligible"));
      return actions.filter((action) => action.atMs >= sinceMs || lasting.includes(action)).reverse();
    });
    return listed ?? null;
  }
}

export function actionTable(actions: readonly Action[], timeText: (ms: number) => string, options: TableOptions) {
  const columns: Columns<Action> = {
    at: { heading: "AT (UTC)", isLeft: true, cell: ({ atMs }) => timeText(atMs) },
    node: { isLeft: true, cell: ({ node }) => printable(node) },
    what: {
      heading: "ACTION IN NOMAD",
      isLeft: true,
      cell: ({ what, isDryRun }) => WORDS.get(what)?.[isDryRun ? 1 : 0] ?? printable(what),
    },
    reason: { heading: "DETAIL", isLeft: true, shrink: 1, cell: ({ reason }) => printable(reason) },
  };
  return withNotes(layOut(columns, actions, options));
}
