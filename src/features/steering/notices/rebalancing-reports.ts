/** Lets the placement leader report on each round of rebalancing, and on jobs that stay uneven. README.md has the reasons. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import { sanitizeText } from "../../../base/fields.js";
import { groupBy, groupByKey } from "../../../base/group-by.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { someNames } from "../../../base/text/figure-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { archiveKey } from "../../placement/leader/ledger-key.js";
import { type Ledger, type LedgerAction, readLedger } from "../ledger.js";
import { isRebalancing } from "../planner/goals.js";
import { jobText } from "../moves/move-step.js";
import { isInJobFile, stayText } from "../moves/stay-reason.js";
import type { Stay } from "../moves/stay.js";
import { withArchive } from "../round/history.js";
import { readRebalancing, rebalancingKey, type StoredRebalancing } from "./stored-rebalancing.js";

const MIN_INTERVAL_MS = 3_600_000;
/** A job that has waited for this long causes a report, and so does a round that has lasted as long. */
const DAY_MS = 86_400_000;
/**
 * A round has ended if nothing moves for this long. The leader checks each job twice in the shorter time. The longer one
 * outlasts the usual wait after a drain or under a new leader.
 */
const QUIET_MS = { noneWaiting: 60_000, otherwise: 600_000 };
/** The time within which a new leader has checked each job. */
const SETTLED_AFTER_MS = 300_000;
/** These limits keep the value small for the sidecar that polls it. */
const MAX_WAITING_JOBS = 1_000;
const MAX_REASONS = 5;
const MAX_LINE_LENGTH = 700;

export interface RebalancingReportsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  stays: () => readonly Stay[];
  /** Returns the datacenter if this process was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** The monotonic times at which this process became the leader, and at which it last saw a move. */
interface Term {
  sinceMs: number;
  movedAtMs: number;
}

export class RebalancingReports {
  #term: Term | undefined;

  constructor(private readonly deps: RebalancingReportsDeps) {}

  /** Writes only if something has changed. Rejects with ConsulError or LedgerError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, leads, stillLeads, clock } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return void (this.#term = undefined);
    const term = (this.#term ??= { sinceMs: clock.monoMs(), movedAtMs: clock.monoMs() });
    const { rebalancing: before, index } = await readRebalancing(consul, datacenter, { signal });
    const { ledger } = await readLedger(consul, datacenter, { signal });
    const stays = this.deps.stays().filter(({ goal }) => isRebalancing(goal));
    const nowMs = clock.nowMs();
    const { report } = before;
    const reportedAtMs = report?.atMs ?? 0;
    const isNew = ({ goal, isDryRun, atMs }: LedgerAction) => isRebalancing(goal) && !isDryRun && atMs >= reportedAtMs;
    const moves = ledger.actions.filter(isNew);
    const isSettled = clock.monoMs() - term.sinceMs >= SETTLED_AFTER_MS;
    const waiting = waitingJobs(before.waiting, stays, { isSettled, nowMs });
    const roundSinceMs = before.roundSinceMs ?? moves[0]?.atMs;
    let after: StoredRebalancing = omitUndefined({ report, roundSinceMs, waiting });

    if (isMoving(ledger)) term.movedAtMs = clock.monoMs();
    const quietMs = Math.min(clock.monoMs() - term.movedAtMs, nowMs - (moves.at(-1)?.atMs ?? 0));
    const mayStillMove = stays.some(({ reason }) => !isInJobFile(reason));
    const isQuiet = isSettled && quietMs >= QUIET_MS[mayStillMove ? "otherwise" : "noneWaiting"];
    // A report also covers the jobs whose day ends within the next hour.
    const overdue = waiting.find(
      ({ sinceMs }) => sinceMs + DAY_MS > reportedAtMs + MIN_INTERVAL_MS && sinceMs + DAY_MS <= nowMs,
    );
    const sinceMs = roundSinceMs ?? overdue?.sinceMs;
    const isDue = sinceMs !== undefined && (isQuiet || (isSettled && nowMs - sinceMs >= DAY_MS));
    if (isDue && Math.abs(nowMs - reportedAtMs) >= MIN_INTERVAL_MS) {
      const { value: archive } = await consul.kvGet(archiveKey(datacenter), { signal });
      const all = withArchive(archive?.value, moves).filter(isNew);
      const times = omitUndefined({ atMs: nowMs, sinceMs, untilMs: all.at(-1)?.atMs });
      after = { report: { ...times, lines: reportLines(all, stays, nowMs) }, waiting };
    }

    const value = JSON.stringify(after);
    if (value !== JSON.stringify(before) && (await stillLeads(signal)))
      await consul.kvPut(rebalancingKey(datacenter), value, { cas: index, signal });
  }
}

/** A failed replacement can stay in the ledger for an hour, and has a notice of its own. */
function isMoving({ moves }: Ledger): boolean {
  return moves.some(({ goal, hasFailed }) => isRebalancing(goal) && hasFailed !== true);
}

/** The job that has waited longest comes first. A new leader keeps all entries, because it has no stays at first. */
function waitingJobs(
  before: StoredRebalancing["waiting"],
  stays: readonly Stay[],
  { isSettled, nowMs }: { isSettled: boolean; nowMs: number },
): StoredRebalancing["waiting"] {
  const keys = new Set(stays.map(jobKey));
  const kept = before.filter(({ key }) => keys.delete(key) || !isSettled);
  return [...kept, ...[...keys].map((key) => ({ key, sinceMs: nowMs }))].slice(0, MAX_WAITING_JOBS);
}

/** The first line is the headline. */
function reportLines(moves: readonly LedgerAction[], stays: readonly Stay[], nowMs: number): string[] {
  // A job gets one reason, and jobs with the same words share a line.
  const uneven = groupBy(stays, jobKey).map(([stay]) => ({ job: jobText(stay), reason: stayText(stay.reason, nowMs) }));
  const byReason = groupBy(uneven, ({ reason }) => reason).sort((a, b) => b.length - a.length);
  const others = byReason.slice(MAX_REASONS).flat();
  const namesOf = (some: typeof uneven) => someNames(some.map(({ job }) => job).sort());
  return [
    ...(moves.length > 0 ? moveLines(moves) : ["Rebalancing has been held up for a day."]),
    ...(uneven.length > 0
      ? [`${counted(uneven.length, "job")} ${uneven.length === 1 ? "is" : "are"} still uneven.`]
      : []),
    ...byReason.slice(0, MAX_REASONS).map((same) => `${namesOf(same)}: ${same[0].reason}`),
    ...(others.length > 0 ? [`The leader has other reasons for ${namesOf(others)}.`] : []),
  ].map((line) => sanitizeText(line, MAX_LINE_LENGTH));
}

function moveLines(moves: readonly LedgerAction[]): string[] {
  const [missed = [], failed = []] = ["missed", "failed"].map((is) => moves.filter(({ outcome }) => outcome === is));
  const others = moves.filter((one) => !missed.includes(one) && !failed.includes(one));
  const named = (some: readonly LedgerAction[]) => someNames(jobsWithCounts(some));
  const jobs = counted(jobsWithCounts(others.length > 0 ? others : moves).length, "job");
  return [
    others.length > 0
      ? `IBRL has moved ${counted(others.length, "allocation")} to rebalance ${jobs}: ${named(others)}.`
      : `IBRL has tried to rebalance ${jobs}, without success.`,
    missed.length > 0 &&
      `Nomad placed ${counted(missed.length, "replacement")} on a client that did not help: ${named(missed)}.`,
    failed.length > 0 && `${counted(failed.length, "replacement")} failed: ${named(failed)}.`,
  ].filter((line) => line !== false);
}

/** The job with the most moves comes first. */
function jobsWithCounts(moves: readonly LedgerAction[]): string[] {
  const byJob = [...groupByKey(moves, ({ namespace = "", jobId = "" }) => jobText({ namespace, jobId }))];
  return byJob.sort(([, a], [, b]) => b.length - a.length).map(([job, { length }]) => `${job} (${length})`);
}

function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
