/** Reads and formats the actions that --nomad-eligibility took, for `cluster faults`. */
import {
  type LedgerAction,
  isLedgerKey,
  type Ledger,
  parseLedger,
} from "../../../features/placement/eligibility/ledger.js";
import type { StoredRecords } from "../../../features/placement/choose/stored-records.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";

const ACTION_TEXTS: ReadonlyMap<string, readonly [done: string, dryRun: string]> = new Map([
  ["ineligible", ["made ineligible", "would make ineligible"]],
  ["eligible", ["made eligible", "would make eligible"]],
  ["moved", ["moved off", "would move off"]],
  ["left-to-operator", ["left to the operator", "would leave to the operator"]],
]);

/** If Consul takes longer than this, the faults are listed without the actions. */
const READ_TIMEOUT_MS = 3_000;

export class EligibilityActions {
  /** Holds the error message of the last read, or undefined if it succeeded. */
  problem: string | undefined;
  #ledgers: Ledger[] | undefined;

  /** Reads the actions from Consul KV. It never rejects, and records a failure in `problem` instead. */
  async read(stored: Pick<StoredRecords, "eligibility">): Promise<void> {
    try {
      // A 0.1 or 0.2 sidecar does not know this request and responds with its policies, which the filter removes.
      const documents = (await stored.eligibility({ timeoutMs: READ_TIMEOUT_MS })).filter(({ name }) =>
        isLedgerKey(name),
      );
      this.#ledgers = documents.map(({ name, value }) => parseLedger(name, value));
      this.problem = undefined;
    } catch (error) {
      this.#ledgers = undefined;
      const problem = printable(error instanceof Error ? error.message : String(error));
      this.problem = `Cannot read whether --nomad-eligibility has acted: ${problem}`;
    }
  }

  /**
   * Returns the actions since `sinceMs`, newest first, or null if they could not be read. The action that made a node
   * ineligible is included regardless of its age while the node is still ineligible.
   */
  since(sinceMs: number): LedgerAction[] | null {
    const listed = this.#ledgers?.flatMap(({ notes, actions }) => {
      const stillInEffect = notes
        .filter(({ phase }) => phase === "ineligible")
        .map((note) => actions.findLast(({ node, what }) => node === note.node && what === "ineligible"));
      return actions.filter((action) => action.atMs >= sinceMs || stillInEffect.includes(action)).reverse();
    });
    return listed ?? null;
  }
}

export function actionTable(actions: readonly LedgerAction[], timeText: (ms: number) => string, options: TableOptions) {
  const columns: Columns<LedgerAction> = {
    at: { heading: "AT (UTC)", isLeftAligned: true, cell: ({ atMs }) => timeText(atMs) },
    node: { isLeftAligned: true, cell: ({ node }) => printable(node) },
    what: {
      heading: "ACTION IN NOMAD",
      isLeftAligned: true,
      cell: ({ what, isDryRun }) => ACTION_TEXTS.get(what)?.[isDryRun ? 1 : 0] ?? printable(what),
    },
    reason: { heading: "DETAIL", isLeftAligned: true, shrinkOrder: 1, cell: ({ reason }) => printable(reason) },
  };
  return renderTableWithNotes(layOutTable(columns, actions, options));
}
