/**
 * Finds the next allocation to move off an ineligible node, and tracks the moves that are in progress. It only reads
 * from Nomad. eligibility-keeper.ts records the move in KV (the ledger) and stops the allocation.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { JobName, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import {
  isOverdue,
  type MovePhase,
  MIN_OTHER_HEALTHY_COPIES,
  moveProgress,
  reasonToStay,
  replacementsOf,
} from "./allocation-rules.js";
import type { HealthReader } from "../health/health-reader.js";
import { StopGuard } from "./stop-guard.js";
import { jobKey, JobTurns, retainJobs } from "./job-turns.js";
import type { LedgerAction, AllocationMove, Following, LedgerEntry } from "../ledger.js";

export interface MoveStep {
  /** The caller stores this in KV as the move in progress. The field is absent if there is none. */
  move?: AllocationMove;
  actions?: LedgerAction[];
  /** If one of these is present, it replaces that part of the ledger. */
  replacing?: readonly AllocationMove[] | undefined;
  following?: Following;
  /** If this is set, the caller stops the allocation of `move` after it has recorded the move in KV. */
  stop?: { readAtMs: number };
}

export interface AllocationMovesDeps {
  nomad: NomadEligibility;
  health: HealthReader;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** This callback gets the log fields for each allocation or job that cannot be moved. */
  onStay: (fields: { node?: string; job: string; allocation?: string; reason: string }) => void;
}

export class AllocationMoves {
  readonly #turns: JobTurns;
  /** A dry run reports each allocation only once, so it keeps their IDs here. */
  readonly #reportedInDryRun = new Set<string>();
  /** The map has the allocations that could not move at each job's last check. */
  readonly #staysByJob = new Map<string, { node: string; reason: string }[]>();

  constructor(private readonly deps: AllocationMovesDeps) {
    this.#turns = new JobTurns({
      clock: deps.clock,
      onRefusal: ({ jobId }, { message }) => deps.onStay({ job: jobId, reason: message }),
    });
  }

  /** Returns why allocations stay on the nodes that the last call of findNextMove() was given. */
  stays(): { node: string; reason: string }[] {
    return [...this.#staysByJob.values()].flat();
  }

  /**
   * Checks the progress of an allocation's move, and returns what to record in KV. A move toward a better rank joins
   * those that are `replacing` once Nomad has placed the replacement. Rejects with NomadError.
   */
  async checkProgress(
    move: AllocationMove,
    replacing: readonly AllocationMove[],
    signal: AbortSignal,
  ): Promise<MoveStep> {
    const phase = await this.#readPhase(move, signal);
    if (phase === "stopped") return { move: { ...move, isStopped: true }, actions: [toMovedLedgerAction(move, false)] };
    if (phase === "replacing" && move.rankReason !== undefined) return { replacing: [...replacing, move] };
    return phase === "over" ? {} : { move };
  }

  /** Returns the moves whose replacements are not healthy yet. Rejects with NomadError. */
  async stillReplacing(moves: readonly AllocationMove[], signal: AbortSignal): Promise<AllocationMove[]> {
    const phases = await Promise.all(moves.map((move) => this.#readPhase(move, signal)));
    return moves.filter((_, i) => phases[i] !== "over");
  }

  /** Rejects only until the move's deadline, so that an unreadable job holds up the others no longer than an unhealthy one. */
  async #readPhase(move: AllocationMove, signal: AbortSignal): Promise<MovePhase> {
    const { nomad, health, clock } = this.deps;
    try {
      const job = await undefinedOnError("not-found", nomad.job(move, { signal }));
      if (job === undefined || job.isStopped) return "over";
      const all = await nomad.allocations(move, { signal });
      const problemOf = await health.read(
        job,
        replacementsOf(move, all).filter(({ isLive }) => isLive),
        signal,
      );
      return moveProgress(move, all, job.groups.get(move.group)?.count ?? 0, problemOf, clock.nowMs());
    } catch (error) {
      if (!isOverdue(move, clock.nowMs())) throw error;
      return move.isSingle === true && !isRefusal(error) ? "replacing" : "over";
    }
  }

  /**
   * Picks the next allocation to move off the ineligible nodes in `notes`. Allocations on the `avoided` Nomad clients
   * do not count as healthy. Rejects with NomadError.
   */
  async findNextMove(
    notes: readonly LedgerEntry[],
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<MoveStep> {
    if (notes.length === 0) this.#reportedInDryRun.clear();
    const movable = notes.length === 0 ? [] : await this.deps.nomad.movableJobs({ signal });
    retainJobs(this.#staysByJob, movable);
    for (const [key, stays] of this.#staysByJob)
      this.#staysByJob.set(
        key,
        stays.filter((stay) => notes.some(({ node }) => node === stay.node)),
      );
    return (await this.#turns.find(movable, (name) => this.#nextMoveInJob(name, notes, avoided, signal))) ?? {};
  }

  /** Skips the job for `forMs`, so that other jobs go first. */
  postpone(name: JobName, forMs: number): void {
    this.#turns.postpone(name, forMs);
  }

  async #nextMoveInJob(
    name: JobName,
    notes: readonly LedgerEntry[],
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ) {
    const { nomad, clock, onStay } = this.deps;
    const all = await nomad.allocations(name, { signal });
    const stays: { node: string; reason: string }[] = [];
    this.#staysByJob.set(jobKey(name), stays);
    for (const allocation of all.filter(({ id, isLive }) => isLive && !this.#reportedInDryRun.has(id))) {
      const { id, group } = allocation;
      const note = notes.find(({ clientId }) => clientId === allocation.clientId);
      if (note === undefined) continue;
      const job = await nomad.job(name, { signal });
      const stop = {
        allocation,
        isOnFaultyNode: true,
        avoided: new Set([...avoided, note.clientId]),
        minHealthyOthers: MIN_OTHER_HEALTHY_COPIES,
      };
      const obstacle =
        reasonToStay(
          stop,
          job,
          all.filter(({ isLive }) => isLive),
        ) ?? noCapacityReason(await nomad.planExtraCopy(job, group, { signal }));
      const verdict =
        obstacle === undefined
          ? await new StopGuard(this.deps, job).judge(stop, signal)
          : { isSafe: false as const, reason: obstacle };
      if (!verdict.isSafe) {
        const { reason } = verdict;
        onStay({ node: note.node, job: name.jobId, allocation: id, reason });
        stays.push({ node: note.node, reason: `${allocationText({ ...name, group, allocationId: id })} ${reason}` });
        continue;
      }
      const move = { node: note.node, ...name, group, allocationId: id, atMs: clock.nowMs(), isStopped: false };
      if (!note.isDryRun) return { move, stop: verdict } satisfies MoveStep;
      this.#reportedInDryRun.add(id);
      return { actions: [toMovedLedgerAction(move, true)] } satisfies MoveStep;
    }
    return undefined;
  }
}

function noCapacityReason(obstacles: readonly string[]): string | undefined {
  return obstacles.length === 0 ? undefined : `No node has room for another copy: ${obstacles.join(", ")}.`;
}

function toMovedLedgerAction(move: AllocationMove, isDryRun: boolean): LedgerAction {
  const { atMs, node, rankReason } = move;
  return rankReason === undefined
    ? { atMs, node, what: "moved", reason: allocationText(move), isDryRun }
    : { atMs, node, what: "followed", reason: `${allocationText(move)} ${rankReason}`, isDryRun };
}

function allocationText({ namespace, jobId, group, allocationId }: JobName & { group: string; allocationId: string }) {
  const job = namespace === "default" ? jobId : `${namespace}/${jobId}`;
  return `Allocation ${allocationId.slice(0, 8)} of job ${job}, group ${group}.`;
}
