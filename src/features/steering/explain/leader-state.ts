/** Takes from the leader's lock, its ledger and the pause what the explanation of a job needs. It is pure. */
import { pauseText } from "../../../beacon/diagnosis/summary/pause-status.js";
import { isLeaderLockKey, parseLeaderLock } from "../../placement/leader/leader-lock.js";
import { parseLeaderReport, parseSelection } from "../../placement/leader/leader-report.js";
import { isLedgerKey } from "../../placement/leader/ledger-key.js";
import { pauseStatusIn } from "../../placement/leader/pause.js";
import type { StoredDocument } from "../../placement/stored-records.js";
import { canEvict, isRebalancing } from "../planner/goals.js";
import { pauseAfter } from "../planner/stay-rules.js";
import { type Following, type Ledger, parseLedger } from "../ledger.js";
import { stayText } from "../moves/stay-reason.js";
import { parseRankStatus, parseRankStatuses } from "../ranks/rank-status.js";

export type LeaderState = ReturnType<typeof leaderStateOf>;

/** Takes the result of `StoredRecords.eligibility()`, and the policies that the jobs name. Throws LedgerError. */
export function leaderStateOf(documents: readonly StoredDocument[], policies: readonly string[], nowMs: number) {
  const lock = documents.find(({ name }) => isLeaderLockKey(name));
  const stored = documents.find(({ name }) => isLedgerKey(name));
  const statusOf = (policy: string) => lock && parseRankStatus(lock.value, policy);
  const ledger = stored && lock ? parseLedger(stored.name, stored.value) : undefined;
  // A leader without ranks keeps only its reasons for rebalancing and for faulty nodes up to date.
  const isRanked = policies.some((policy) => statusOf(policy) !== undefined);
  const failingClients = policies.flatMap((policy) => statusOf(policy)?.failingClients ?? []);
  const stays = ledger?.following?.stays.filter(({ goal }) => isRanked || isRebalancing(goal) || canEvict(goal)) ?? [];
  const inputs = {
    stays: pauseStatusIn(documents, nowMs) === undefined ? stays.map((stay) => withoutPause(stay, nowMs)) : stays,
    moves: ledger?.moves ?? [],
    repairs: ledger?.repairs?.filter(({ holds }) => holds !== "none") ?? [],
    isLeaderless: lock === undefined,
    leaderAllocationId: parseLeaderReport(lock?.value).allocationId,
    isEligibilityOn: lock !== undefined && parseLeaderLock(lock.value)?.mode === "on",
    pauses: pauseTexts(documents, ledger, nowMs),
    namespaces: lock && (isRanked || policies.length === 0) ? parseLeaderReport(lock?.value).namespaces : undefined,
    targets: new Map(policies.map((policy) => [policy, statusOf(policy)?.targets ?? []])),
    failedJobs: new Map(failingClients.map(({ id, jobId }) => [id, jobId])),
    currentPolicies: policies.filter((policy) => statusOf(policy) && !statusOf(policy)?.problem),
    rankedNames: lock === undefined ? [] : parseRankStatuses(lock.value).map(({ policy }) => policy),
  };
  // Without a leader, the explanation is of what an install with --rebalance would do.
  const mayMark = lock === undefined || parseLeaderReport(lock.value).mayMark === true;
  return { statusOf, ledger, inputs, selection: parseSelection(lock?.value), mayMark };
}

/** A stored reason is as old as the job's last check, and so can outlast the pause. */
function withoutPause(stay: Following["stays"][number], nowMs: number): Following["stays"][number] {
  return stay.code === "paused" ? { ...stay, code: "queued", reason: stayText({ code: "queued" }, nowMs) } : stay;
}

function pauseTexts(documents: readonly StoredDocument[], ledger: Ledger | undefined, nowMs: number): string[] {
  const byOperator = pauseStatusIn(documents, nowMs);
  const afterFailure = pauseAfter(ledger?.lastFailure, nowMs);
  return [byOperator && pauseText(byOperator, nowMs), afterFailure && stayText(afterFailure, nowMs)].filter(
    (text) => text !== undefined,
  );
}
