/** Makes the rows of the table of moves from the leader's history, its failovers and the pauses. It does no I/O. */
import { firstNamesText } from "../../../../beacon/diagnosis/summary/own-failures.js";
import { selectorName } from "../../../../policy/file/service-selector.js";
import { isArchiveKey, isLedgerKey } from "../../../placement/leader/ledger-key.js";
import { type PauseEvent, pauseEventsIn } from "../../../placement/leader/pause-history.js";
import type { StoredDocument } from "../../../placement/stored-records.js";
import {
  type Failover,
  isFailoversKey,
  outcomeText,
  parseFailovers,
} from "../../../placement/targets/stored-failovers.js";
import { isMove, type Ledger, type LedgerAction, parseLedger } from "../../ledger.js";
import { jobText } from "../../moves/move-step.js";
import { goalNamed } from "../../planner/goals.js";
import { withArchive } from "../../round/history.js";
import { groupKey } from "./allocations.js";
import type { PageMove } from "./fields.js";

/** Each poll sends all rows. This many hold a round of 200 jobs. */
const MAX_ROWS = 500;

const OUTCOME_WORDS: Readonly<Record<NonNullable<LedgerAction["outcome"]>, string>> = {
  moving: "moving",
  done: "done",
  missed: "did not help",
  failed: "replacement failed",
};

export function isInMoveTable(action: Pick<LedgerAction, "what">): boolean {
  return isMove(action) || ["failover", "paused", "resumed"].includes(action.what);
}

/**
 * The newest row comes first. `current` is the ledger while there is a leader, and `labels` has the label of each group in the
 * table of jobs, by groupKey(). Throws LedgerError.
 */
export function movesOf(
  documents: readonly StoredDocument[],
  current: Ledger | undefined,
  labels: ReadonlyMap<string, string>,
): PageMove[] {
  const valueOf = (isKey: (name: string) => boolean) => documents.find(({ name }) => isKey(name))?.value;
  const stored = documents.find(({ name }) => isLedgerKey(name));
  const ledger = current ?? (stored && parseLedger(stored.name, stored.value));
  const actions = [...withArchive(valueOf(isArchiveKey), ledger?.actions ?? []), ...(ledger?.following?.dryRuns ?? [])];
  return [
    ...parseFailovers(valueOf(isFailoversKey)).map(failoverRow),
    ...pauseEventsIn(documents).map(pauseRow),
    ...actions.filter(isMove).map((action) => moveRow(action, labels, { hasLeader: current !== undefined })),
  ]
    .sort((a, b) => b.atMs - a.atMs)
    .slice(0, MAX_ROWS);
}

function moveRow(
  action: LedgerAction,
  labels: ReadonlyMap<string, string>,
  { hasLeader }: { hasLeader: boolean },
): PageMove {
  const { atMs, node, what, namespace, jobId, group, goal, cause, destination, landedOn, outcome, isDryRun } = action;
  const name = namespace && jobId && group ? { namespace, jobId, group } : undefined;
  // Only a leader records how a move has ended.
  const isKnown = outcome !== undefined && (hasLeader || outcome !== "moving");
  return {
    atMs,
    label: name ? (labels.get(groupKey(name)) ?? jobText(name)) : "unknown",
    from: node,
    to: destination ?? landedOn,
    reason: what === "moved" ? "network fault" : (goalNamed(goal)?.label ?? cause ?? "unknown"),
    outcome: isDryRun ? "dry run" : isKnown ? OUTCOME_WORDS[outcome] : "unknown",
    look: outcome === "failed" ? "bad" : outcome === "missed" ? "degraded" : undefined,
  };
}

/** Only the first line of the outcome is shown, because the others can quote a job file. */
function failoverRow(failover: Failover, index: number, all: readonly Failover[]): PageMove {
  const { selector, movedAtMs, node, count, from, to = node, fromZone, toZone, behind, wasPaused, outcome } = failover;
  const open = wasPaused ? "Not settled yet. A pause held up the moves." : "Not settled yet.";
  const before = all.slice(0, index).findLast((one) => one.selector === selector);
  const left = from ?? (count === 1 && before?.node !== node ? before?.node : undefined);
  // A managed database keeps its host's name in another zone.
  const placeOf = (host: string | undefined, zone: string | undefined) =>
    zone === undefined ? host : left === to ? zone : `${host}, in ${zone}`;
  const summary = outcome === undefined ? open : (outcomeText(outcome)[0] ?? "No job follows it.");
  return {
    atMs: movedAtMs,
    label: selectorName(selector),
    from: left === to && fromZone === undefined ? undefined : placeOf(left, fromZone),
    to: placeOf(to, toZone),
    reason: count > 1 && from === undefined ? `${count} failovers` : "failover",
    outcome: behind === undefined ? summary : `${summary} ${firstNamesText(behind)} did not follow.`,
    look: "event",
  };
}

function pauseRow({ atMs, what, reason: outcome }: PauseEvent): PageMove {
  const reason = what === "paused" ? "pause" : "end of pause";
  return { atMs, label: "all jobs", from: undefined, to: undefined, reason, outcome, look: "event" };
}
