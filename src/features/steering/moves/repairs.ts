/**
 * Holds optional moves back until a failed replacement is repaired. Its cause, such as a dead image registry, can cost
 * every group that moves an allocation, and does not end with time. For the same reason, the first optional move runs alone.
 */
import { AgentError, undefinedOnError } from "../../../agents/agent-error.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { Clock } from "../../../runtime/clock.js";
import type { AllocationMove, Ledger, Repair } from "../ledger.js";
import type { Round } from "../round/round.js";
import { JOB_RECHECK_INTERVAL_MS } from "./job-turns.js";
import { jobText, type MoveReport } from "./move-step.js";
import type { MoveJudge, MoveTracker } from "./move-tracker.js";
import type { StayReason } from "./stay-reason.js";

export type RepairState = Pick<Ledger, "repairs" | "optionalServedAtMs">;

export interface RepairsDeps {
  nomad: Pick<NomadSteering, "job">;
  planner: Pick<MoveJudge, "isOptional" | "isLeftAlone">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** After this time, one other group may show that the cause concerns only the broken job. */
const TRIAL_AFTER_MS = 3_600_000;
/** A round of optional moves has ended if no replacement has served for this long. The next move would have begun by then. */
const ROUND_GAP_MS = 120_000;
const MAX_REPAIRS = 100;

export class Repairs {
  #reviewAtMs = -Infinity;

  constructor(
    private readonly deps: RepairsDeps,
    private readonly tracker: Pick<MoveTracker, "isReplaced">,
  ) {}

  /** Adds a record for each failed move, and ends those whose wait is over. A record stays if its job cannot be read. */
  async review(round: Round): Promise<RepairState> {
    const { clock } = this.deps;
    const { moves, repairs: stored = [], optionalServedAtMs } = round.ledger;
    const added = moves.filter((move) => move.hasFailed === true && !stored.some(isOf(move)));
    let repairs = [...stored, ...added.map((move) => repairOf(move, clock.nowMs()))].slice(-MAX_REPAIRS);
    if (added.length > 0 || clock.monoMs() >= this.#reviewAtMs) {
      this.#reviewAtMs = clock.monoMs() + JOB_RECHECK_INTERVAL_MS;
      repairs = await Promise.all(repairs.map((repair) => this.#reviewOne(repair, round)));
    }
    // A move that is still open would get a new record.
    repairs = repairs.filter((repair) => repair.holds !== "none" || moves.some(isOf(repair)));
    return { repairs: repairs.length === 0 ? undefined : repairs, optionalServedAtMs };
  }

  /** Takes note of the moves whose replacements have served without a failure. */
  afterReports({ repairs, optionalServedAtMs }: RepairState, reports: readonly MoveReport[]): RepairState {
    const { planner, clock } = this.deps;
    const served = reports.flatMap(({ move, outcome }) =>
      (outcome === "done" || outcome === "missed") && move.hasFailed !== true ? move : [],
    );
    const isOwnFault = (repair: Repair) => repair.holds === "all" && served.some((move) => isTrialFor(repair, move));
    return {
      repairs: repairs?.map((repair) => (isOwnFault(repair) ? { ...repair, holds: "job" } : repair)),
      optionalServedAtMs: served.some((move) => planner.isOptional(move)) ? clock.nowMs() : optionalServedAtMs,
    };
  }

  async #reviewOne(repair: Repair, { signal, failLater }: Round): Promise<Repair> {
    const { nomad, planner } = this.deps;
    if (repair.holds === "none") return repair;
    try {
      const job = await undefinedOnError("not-found", nomad.job(repair, { signal }));
      if (job === undefined) return { ...repair, holds: "none" };
      const { jobVersion = job.version } = repair;
      const isOver =
        job.version !== jobVersion ||
        planner.isLeftAlone(repair, job) ||
        (await this.tracker.isReplaced(repair, signal));
      return { ...repair, jobVersion, holds: isOver ? "none" : repair.holds };
    } catch (error) {
      if (!(error instanceof AgentError) || signal.aborted) throw error;
      // An operator must still be able to end the wait for a job that the token may not read.
      if (planner.isLeftAlone(repair)) return { ...repair, holds: "none" };
      failLater(error);
      return repair;
    }
  }
}

/** Returns why an optional move in the job must wait for a repair. */
export function reasonInRepairs(job: JobName, { repairs = [] }: RepairState, nowMs: number): StayReason | undefined {
  const own = repairs.find((repair) => repair.holds !== "none" && jobKey(repair) === jobKey(job));
  if (own !== undefined) return { code: "awaits-repair", jobs: [jobText(own)] };
  const holding = repairs.filter(({ holds }) => holds === "all");
  const reason = { code: "awaits-repair", jobs: [...new Set(holding.map(jobText))] } as const;
  // A trial that has failed shows that the cause is shared, so another one would only cost a further group an allocation.
  if (holding.some((repair) => holding.some((later) => isTrialFor(repair, later)))) return reason;
  const recent = holding.findLast(({ failedAtMs }) => Math.abs(nowMs - failedAtMs) < TRIAL_AFTER_MS);
  return recent && { ...reason, trialAtMs: recent.failedAtMs + TRIAL_AFTER_MS };
}

/** Returns why an optional move must wait for one of the `open` optional moves, which is its round's first or a trial. */
export function reasonInFirstMove(
  open: readonly AllocationMove[],
  { repairs = [], optionalServedAtMs = -Infinity }: RepairState,
  nowMs: number,
): StayReason | undefined {
  const isProven = Math.abs(nowMs - optionalServedAtMs) < ROUND_GAP_MS && repairs.every(({ holds }) => holds !== "all");
  const first = isProven ? undefined : open.find(({ hasFailed }) => hasFailed !== true);
  return first && { code: "first-move", job: jobText(first) };
}

function repairOf(move: AllocationMove, failedAtMs: number): Repair {
  const { node, namespace, jobId, group, allocationId, atMs, served } = move;
  return { node, namespace, jobId, group, allocationId, atMs, ...(served && { served }), failedAtMs, holds: "all" };
}

function isOf({ allocationId }: { allocationId: string }) {
  return (other: { allocationId: string }) => other.allocationId === allocationId;
}

function isTrialFor(repair: Repair, move: JobName & { atMs: number }): boolean {
  return jobKey(move) !== jobKey(repair) && move.atMs - repair.failedAtMs >= TRIAL_AFTER_MS;
}
