/** Reads and formats what --nomad-eligibility does and has done, for `cluster faults` and `cluster list`. */
import type { LedgerAction } from "../../features/steering/ledger.js";
import { type NomadReport, nomadReportOf } from "../../features/steering/eligibility/nomad-status.js";
import type { NomadStatus } from "../../features/steering/eligibility/nomad-status-fields.js";
import type { StoredRecords } from "../../features/placement/stored-records.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../terminal/columns.js";
import { printable } from "../terminal/printable.js";
import { actionText, nomadStatusLines } from "./nomad-status.js";
import { errorMessage } from "../../runtime/error-message.js";

/** If Consul takes longer than this, the faults are listed without the actions. */
const READ_TIMEOUT_MS = 3_000;

export class EligibilityActions {
  /** Holds the error message of the last read, or undefined if it succeeded. */
  problem: string | undefined;
  #report: NomadReport | undefined;

  /** Reads the actions from Consul KV. It never rejects, and records a failure in `problem` instead. */
  async read(stored: Pick<StoredRecords, "eligibility">): Promise<void> {
    try {
      this.#report = nomadReportOf(await stored.eligibility({ timeoutMs: READ_TIMEOUT_MS }));
      this.problem = undefined;
    } catch (error) {
      this.#report = undefined;
      const problem = printable(errorMessage(error));
      this.problem = `Cannot read which changes IBRL has made in Nomad (--nomad-eligibility): ${problem}`;
    }
  }

  /** The status is null if it could not be read. */
  get status(): NomadStatus | null {
    return this.#report?.status ?? null;
  }

  /** Says who leads, which nodes are held ineligible, and what the leader declines to do. */
  lines(nowMs = Date.now()): string[] {
    return this.#report === undefined ? [] : nomadStatusLines(this.#report.status, nowMs);
  }

  /**
   * Returns the actions since `sinceMs`, newest first, or null if they could not be read. An action or a refusal that
   * is still in effect is included regardless of its age.
   */
  since(sinceMs: number): LedgerAction[] | null {
    if (this.#report === undefined) return null;
    const { status, actions } = this.#report;
    const inEffect = [...status.ineligible.map(({ node }) => ({ node, what: "ineligible" })), ...status.declined].map(
      (one) =>
        actions.findLast(
          ({ node, what, reason }) =>
            node === one.node && what === one.what && (!("reason" in one) || reason === one.reason),
        ),
    );
    return actions.filter((action) => action.atMs >= sinceMs || inEffect.includes(action)).reverse();
  }
}

export function actionTable(actions: readonly LedgerAction[], timeText: (ms: number) => string, options: TableOptions) {
  const columns: Columns<LedgerAction> = {
    at: { heading: "AT (UTC)", isLeftAligned: true, cell: ({ atMs }) => timeText(atMs) },
    node: { isLeftAligned: true, cell: ({ node }) => printable(node) },
    what: {
      heading: "ACTION IN NOMAD",
      isLeftAligned: true,
      cell: actionText,
    },
    reason: { heading: "DETAIL", isLeftAligned: true, shrinkOrder: 1, wraps: true },
  };
  return renderTableWithNotes(layOutTable(columns, actions, options));
}
