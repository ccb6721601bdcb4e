/** Counts the moves that have ended, by goal and outcome. It does no I/O. */
import type { MoveCount } from "../../placement/leader/leader-report.js";
import type { LedgerAction } from "../ledger.js";
import { GOALS } from "./goals.js";

const FINAL_OUTCOMES = ["done", "missed", "failed"] satisfies LedgerAction["outcome"][];

/** Every series begins at 0, because Prometheus sees no increase in the first sample of a series. */
export const NO_MOVES: readonly MoveCount[] = GOALS.flatMap(({ name: goal }) =>
  FINAL_OUTCOMES.map((outcome) => ({ goal, outcome, count: 0 })),
);

/** Adds the moves that have their outcome in the history `after` a write of the ledger, and did not have one before. */
export function countEndedMoves(
  counts: readonly MoveCount[],
  before: readonly LedgerAction[],
  after: readonly LedgerAction[],
): MoveCount[] {
  const hasEnded = ({ outcome = "moving", isDryRun }: LedgerAction) => outcome !== "moving" && !isDryRun;
  const counted = new Set(before.filter(hasEnded).map(({ allocationId }) => allocationId));
  const ended = after.filter((one) => hasEnded(one) && !counted.has(one.allocationId));
  return counts.map((one) => {
    const added = ended.filter(({ goal, outcome }) => goal === one.goal && outcome === one.outcome);
    return { ...one, count: one.count + added.length };
  });
}
