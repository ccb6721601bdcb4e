/** Lets the placement leader report on each node that it makes ineligible: which jobs have left it, which stay, and its return. */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { jobKey, toJobName } from "../../../agents/nomad/job-name.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { DRY_RUN } from "../../../agents/nomad/steering/move-keys.js";
import { isIbrlJob } from "../../../agents/nomad/steering/selection.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { groupBy } from "../../../base/group-by.js";
import { HOUR_MS } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { archiveKey } from "../../placement/leader/ledger-key.js";
import { type Ledger, type LedgerAction, readLedger } from "../ledger.js";
import { reasonTooSmall, tieToNode } from "../moves/allocation-rules.js";
import { classOf } from "../moves/stay-reason.js";
import { canEvict, evictionModeOf, hasAnyMode } from "../planner/goals.js";
import { followModeOf } from "../planner/jobs/movable-groups.js";
import type { MovePlanner } from "../planner/move-planner.js";
import { withArchive } from "../round/history.js";
import { isReleasedForHandOver } from "../eligibility/eligibility-rules.js";
import { type NodeReport, nodeReportsKey, readNodeReports, type StayingJob } from "./stored-node-reports.js";

/** The leader checks each job twice in the first time. After the second, a report no longer waits for the moves. */
const WAIT_MS = { min: 60_000, max: 600_000 };
/** A job that follows the ranks can leave a bad node before that is ineligible. Its moves count for this long. */
const EARLIER_MOVES_MS = HOUR_MS;
/** This limit keeps the value small for the sidecar that polls it. */
const MAX_NAMED_JOBS = 10;

export interface NodeReportsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  nomad: Pick<NomadUserJobs, "allocationsOn">;
  planner: Pick<MovePlanner, "stays"> & { jobs: Pick<MovePlanner["jobs"], "get"> };
  /** Returns the datacenter if this process was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  clock: Pick<Clock, "nowMs">;
}

interface Review {
  datacenter: string;
  ledger: Ledger;
  before: readonly NodeReport[];
  leadsSinceMs: number;
  nowMs: number;
  signal: AbortSignal;
}

export class NodeReports {
  #leadsSinceMs: number | undefined;

  constructor(private readonly deps: NodeReportsDeps) {}

  /** Writes only if something has changed. Rejects with ConsulError or LedgerError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, leads, stillLeads, clock } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return void (this.#leadsSinceMs = undefined);
    const { reports: before, index } = await readNodeReports(consul, datacenter, { signal });
    const { ledger } = await readLedger(consul, datacenter, { signal });
    const nowMs = clock.nowMs();
    const review = { datacenter, ledger, before, leadsSinceMs: (this.#leadsSinceMs ??= nowMs), nowMs, signal };
    const isOpen = (clientId: string) => before.some((one) => one.clientId === clientId && one.end === undefined);
    const begun = ledger.notes
      .filter(({ phase, isDryRun, clientId }) => phase === "ineligible" && !isDryRun && !isOpen(clientId))
      .map(({ node, clientId, atMs }) => ({ node, clientId, sinceMs: atMs }));
    const reports: NodeReport[] = [];
    for (const report of [...before, ...begun]) reports.push(...(await this.#review(report, review)));
    if (!isDeepStrictEqual(reports, before) && (await stillLeads(signal)))
      await consul.kvPut(nodeReportsKey(datacenter), JSON.stringify({ reports }), { cas: index, signal });
  }

  /** Returns no report if it is no longer needed, or if Nomad has purged the client. */
  async #review(report: NodeReport, review: Review): Promise<NodeReport[]> {
    const { ledger, nowMs } = review;
    if (report.end !== undefined) return nowMs - report.end.atMs < EARLIER_MOVES_MS ? [report] : [];
    const isHeld = ledger.notes.some(({ clientId, phase }) => clientId === report.clientId && phase !== "operator");
    const last = isHeld ? undefined : ledger.actions.findLast((action) => isEndOf(report, action));
    if (!isHeld && last === undefined) return [];
    // If the node is still bad, this leader takes it out again, and the report continues.
    if (last !== undefined && isReleasedForHandOver(last, nowMs)) return [report];
    const end = last && { atMs: nowMs, untilMs: last.atMs, what: last.what };
    const newsMs = unreportedSinceMs(report, ledger);
    const isLastChance = end !== undefined;
    const jobs = newsMs === undefined ? undefined : await this.#readJobs(report, review, { newsMs, isLastChance });
    return [{ ...report, ...(jobs && { jobs }), ...(end && { end }) }];
  }

  /** Returns undefined while more jobs are about to leave. */
  async #readJobs(
    report: NodeReport,
    review: Review,
    { newsMs, isLastChance }: { newsMs: number; isLastChance: boolean },
  ) {
    const { datacenter, ledger, before, leadsSinceMs, nowMs, signal } = review;
    const { node, clientId, sinceMs } = report;
    const waitedMs = nowMs - Math.max(newsMs, leadsSinceMs);
    const mayWait = !isLastChance && waitedMs < WAIT_MS.max;
    const isMoving = ledger.moves.some((move) => move.node === node && move.hasFailed !== true);
    if (mayWait && (waitedMs < WAIT_MS.min || isMoving)) return undefined;
    const staying = await this.#stayingJobs(clientId, signal).catch((error: unknown) => {
      if (!(error instanceof NomadError) || signal.aborted) throw error;
      return undefined;
    });
    if (mayWait && (staying === undefined || staying.some(isAboutToLeave))) return undefined;

    const { value: archive } = await this.deps.consul.kvGet(archiveKey(datacenter), { signal });
    const lastEndMs = before.findLast((one) => one.node === node && one.end !== undefined)?.end?.untilMs ?? 0;
    const fromMs = Math.max(lastEndMs, sinceMs - EARLIER_MOVES_MS);
    const moves = withArchive(archive?.value, ledger.actions).filter(
      (one) => isMoveOff(node, one) && one.atMs > fromMs,
    );
    return { atMs: nowMs, moved: firstOf(movedJobs(moves)), ...(staying && { staying: firstOf(staying) }) };
  }

  /** A job has one entry for each of its reasons. Rejects with NomadError. */
  async #stayingJobs(clientId: string, signal: AbortSignal): Promise<StayingJob[]> {
    const { nomad, planner } = this.deps;
    const stays = new Map(planner.stays().map(({ allocationId, reason }) => [allocationId, reason]));
    const all: Omit<StayingJob, "count">[] = [];
    for (const allocation of await nomad.allocationsOn(clientId, { signal })) {
      if (isIbrlJob(allocation)) continue;
      const stay = stays.get(allocation.id);
      const why = stay ? { stay } : whyNotPlanned(await planner.jobs.get(allocation, [], signal), allocation.group);
      all.push({ ...toJobName(allocation), ...why });
    }
    return groupBy(all, (one) => JSON.stringify([jobKey(one), one.stay?.code, one.verdict])).map((same) => ({
      ...same[0],
      count: same.length,
    }));
  }
}

/** Returns the time of the first event that the report lacks. A job that leaves late makes it due again. */
function unreportedSinceMs({ node, sinceMs, jobs }: NodeReport, { actions }: Ledger): number | undefined {
  return jobs === undefined ? sinceMs : actions.find((one) => isMoveOff(node, one) && one.atMs > jobs.atMs)?.atMs;
}

function isMoveOff(node: string, action: LedgerAction): boolean {
  return action.node === node && canEvict(action.goal) && !action.isDryRun;
}

function isEndOf({ node, sinceMs }: NodeReport, action: LedgerAction): boolean {
  const isEnd = action.what === "eligible" || action.what === "left-to-operator";
  return isEnd && action.node === node && action.atMs >= sinceMs && !action.isDryRun;
}

/** A pause can last for days, and the report says that it holds the job. */
function isAboutToLeave({ stay }: StayingJob): boolean {
  return stay !== undefined && stay.code !== "paused" && classOf(stay.code) === "transient";
}

/** Says why the planner has no reason for an allocation of this group, which it has only for those that might move. */
function whyNotPlanned(job: MovableJob, name: string): Pick<StayingJob, "stay" | "verdict"> {
  const group = job.groups.get(name);
  if (!job.isService) return { stay: { code: "not-a-service" } };
  if (group === undefined) return { stay: { code: "group-removed" } };
  const mayMove = hasAnyMode(group) || group.rebalanceMode !== undefined;
  const obstacle = mayMove ? (tieToNode(group) ?? reasonTooSmall(group)) : undefined;
  if (obstacle !== undefined) return { stay: obstacle };
  const mode = evictionModeOf(group) ?? followModeOf(group);
  if (mode !== undefined) return mode === DRY_RUN ? { verdict: DRY_RUN } : { stay: { code: "queued" } };
  const hasOptedOut = group.leavesBadHosts === false || group.hasRebalanceKey || group.selection === "selected";
  return { verdict: hasOptedOut && group.selection !== "excepted" ? "opted-out" : group.selection };
}

function movedJobs(moves: readonly LedgerAction[]) {
  const named = moves.map(({ namespace = "", jobId = "", outcome }) => ({ namespace, jobId, outcome }));
  return groupBy(named, jobKey).map((same) => ({
    ...toJobName(same[0]),
    count: same.length,
    failed: same.filter(({ outcome }) => outcome === "failed").length,
  }));
}

/** The job with the most allocations comes first. */
function firstOf<Job extends { count: number }>(jobs: readonly Job[]) {
  const first = jobs.toSorted((a, b) => b.count - a.count).slice(0, MAX_NAMED_JOBS);
  return { first, more: jobs.length - first.length };
}
