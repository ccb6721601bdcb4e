/** Finds the next allocation to move off an ineligible node, among the jobs with ibrl_leave_bad_hosts. */
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { LEAVE_BAD_HOSTS_META_KEY } from "../../../agents/nomad/steering/move-keys.js";
import type { Clock } from "../../../runtime/clock.js";
import type { AllocationMove, LedgerEntry } from "../ledger.js";
import type { Round } from "../round/round.js";
import { minHealthyInEvacuation, type ProposedStop, reasonToStay } from "./allocation-rules.js";
import { JobTurns, retainJobs } from "./job-turns.js";
import { actionOf, type MoveSearch, type MoveStep } from "./move-step.js";
import { failedCall, type Stay } from "./stay.js";
import { type StayReason, stayText } from "./stay-reason.js";
import { StopGuard, type StopGuardDeps } from "./stop-guard.js";

export interface EvacuatorDeps extends StopGuardDeps {
  nomad: NomadSteering;
  pause: { readonly isPaused: boolean };
  marker: { readonly mayMark: boolean };
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Gets the log fields for each allocation or job that cannot be moved. */
  onStay: (fields: { node?: string; job: string; allocation?: string; reason: string }) => void;
}

export interface StayOnBadNode extends Stay {
  node: string;
  group: string;
}

export class Evacuator implements MoveSearch {
  readonly #turns: JobTurns;
  /** A dry run reports each allocation only once, so it keeps their IDs here. */
  readonly #reportedInDryRun = new Set<string>();
  /** The allocations that could not move at each job's last check. */
  readonly #staysByJob = new Map<string, StayOnBadNode[]>();

  constructor(private readonly deps: EvacuatorDeps) {
    this.#turns = new JobTurns({
      clock: deps.clock,
      onRefusal: ({ jobId }, { message }) => deps.onStay({ job: jobId, reason: message }),
    });
  }

  stays(): StayOnBadNode[] {
    return [...this.#staysByJob.values()].flat();
  }

  async findNextMove(
    { mode, ledger, conditions, signal }: Round,
    avoided: ReadonlySet<string>,
    mayCheck: (job: JobName) => boolean,
  ): Promise<MoveStep> {
    // Allocations are not moved off a node whose network has recovered.
    const notes = ledger.notes.filter(
      ({ node, phase }) => mode !== "off" && phase === "ineligible" && conditions.nodes.get(node)?.condition === "bad",
    );
    if (notes.length === 0) this.#reportedInDryRun.clear();
    const movable = notes.length === 0 ? [] : await this.deps.nomad.movableJobs({ signal });
    retainJobs(this.#staysByJob, movable);
    for (const [key, stays] of this.#staysByJob)
      this.#staysByJob.set(
        key,
        stays.filter((stay) => notes.some(({ node }) => node === stay.node)),
      );
    const check = (name: JobName) => this.#nextMoveInJob(name, notes, avoided, signal);
    return (await this.#turns.find(movable, check, { hasTurn: mayCheck })) ?? {};
  }

  postpone(move: AllocationMove, forMs: number, reason: StayReason): void {
    this.#turns.postpone(move, forMs);
    if (move.kind === "evacuation") this.#staysByJob.get(jobKey(move))?.push({ reason, ...move });
  }

  async #nextMoveInJob(
    name: JobName,
    notes: readonly LedgerEntry[],
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ) {
    const { nomad, clock, onStay } = this.deps;
    const live = (await nomad.allocations(name, { signal })).filter(({ isLive }) => isLive);
    const stays: StayOnBadNode[] = [];
    this.#staysByJob.set(jobKey(name), stays);
    const leaving = live
      .filter(({ id }) => !this.#reportedInDryRun.has(id))
      .flatMap((allocation) => {
        const note = notes.find(({ clientId }) => clientId === allocation.clientId);
        return note === undefined ? [] : { allocation, note };
      });
    if (leaving.length === 0) return undefined;
    const job = await nomad.job(name, { signal });
    const guard = new StopGuard(this.deps, job);
    for (const { allocation, note } of leaving) {
      const stop = {
        allocation,
        isOnFaultyNode: true,
        avoided: new Set([...avoided, note.clientId]),
        minHealthyOthers: minHealthyInEvacuation(job.groups.get(allocation.group)),
        mayMark: this.deps.marker.mayMark,
      };
      let stay = await this.#obstacleTo(stop, job, live, signal);
      if (stay?.code === "old-version") stay = (await guard.reasonInUpdate(allocation.group, live, signal)) ?? stay;
      const verdict = stay === undefined ? await guard.judge(stop, signal) : { stay };
      const subject = { node: note.node, ...name, group: allocation.group, allocationId: allocation.id };
      if (verdict.stay !== undefined) {
        const reason = stayText(verdict.stay, clock.nowMs());
        onStay({ node: note.node, job: name.jobId, allocation: allocation.id, reason });
        stays.push({ ...subject, reason: verdict.stay });
        continue;
      }
      const move: AllocationMove = {
        kind: "evacuation",
        ...subject,
        atMs: clock.nowMs(),
        isStopped: false,
        ...(verdict.served && { served: verdict.served }),
      };
      if (!note.isDryRun) return { move, stop: verdict } satisfies MoveStep;
      this.#reportedInDryRun.add(allocation.id);
      return { actions: [actionOf(move, true)] } satisfies MoveStep;
    }
    return undefined;
  }

  async #obstacleTo(
    stop: ProposedStop,
    job: MovableJob,
    live: readonly GroupAllocation[],
    signal: AbortSignal,
  ): Promise<StayReason | undefined> {
    if (job.groups.get(stop.allocation.group)?.leavesBadHosts === false)
      return { code: "opted-out", key: LEAVE_BAD_HOSTS_META_KEY };
    const reason = reasonToStay(stop, job, live);
    if (reason !== undefined) return reason;
    if (this.deps.pause.isPaused) return { code: "paused" };
    try {
      const obstacles = await this.deps.nomad.planExtraAllocation(job, stop.allocation.group, { signal });
      return obstacles.length === 0 ? undefined : { code: "no-room", obstacles };
    } catch (error) {
      if (!isRefusal(error)) throw error;
      return failedCall(job, error);
    }
  }
}
