/**
 * Measures for how long each allocation has had a better node, or has been in an uneven group. Only time with known
 * ranks counts. It does no I/O.
 *
 *   ranks-unknown ◀──▶ counting ◀──▶ ranks-changing
 *
 * A wait begins as `counting`. It ends when settled ranks show no better node, or after a long pause.
 */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { groupBy } from "../../../base/group-by.js";
import type { Clock } from "../../../runtime/clock.js";
import { retainJobs } from "../moves/job-turns.js";
import type { Stay } from "../moves/stay.js";
import { isWellPlaced, type StayReason } from "../moves/stay-reason.js";
import { RANK } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import type { Candidate } from "./candidates.js";
import { nameOf, NO_POLICY } from "./jobs/movable-groups.js";

export interface WaitsDeps {
  /** Returns undefined while the policy or its target cannot be read. */
  targetOf: (policy: string) => TargetState | undefined;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

type WaitState =
  /** The allocation has a better node. */
  | { name: "counting" }
  /** The leader cannot read the ranks, the policy or its target. Any round can resume the wait. */
  | { name: "ranks-unknown"; pausedAtMonoMs: number }
  /** Changing ranks will decide whether a better node remains. Only a check of the job can resume the wait. */
  | { name: "ranks-changing"; pausedAtMonoMs: number };

export interface Since {
  sinceMonoMs: number;
  /** The same moment in Unix time, only for display. */
  sinceMs: number;
}

/** One allocation's countdown to its move. After a pause, its start is moved forward by the pause's length. */
export interface Wait extends Since {
  readonly candidate: Candidate;
  readonly targetId: string | undefined;
  state: WaitState;
  /** The allocation stayed for this reason at its last check. */
  reason: StayReason;
}

export type StayOnNode = Stay & { node: string };

/** After a longer pause, the time before it says nothing about the present ranks. */
const MAX_PAUSE_MS = 900_000;

/** The goals that lead to a better rank share one wait, so that it continues if the allocation's node turns bad. */
const keyOf = ({ allocation, goal }: Candidate) =>
  `${allocation.id}/${goal.wait === "allocation" ? goal.wait : goal.name}`;

export class Waits {
  readonly #byJob = new Map<string, Wait[]>();

  constructor(private readonly deps: WaitsDeps) {}

  of(name: JobName): readonly Wait[] {
    return this.#byJob.get(jobKey(name)) ?? [];
  }

  all(): Wait[] {
    return [...this.#byJob.values()].flat();
  }

  /**
   * Returns one reason for each allocation. If it waits for several goals, the most important reason that blocks a
   * move wins.
   */
  stays(name: JobName, isIncluded: (candidate: Candidate) => boolean): StayOnNode[] {
    const waits = this.of(name).filter(({ candidate }) => isIncluded(candidate));
    const stays = waits.map(({ candidate, state, reason }): StayOnNode => ({
      namespace: name.namespace,
      jobId: name.jobId,
      allocationId: candidate.allocation.id,
      goal: candidate.goal.name,
      group: candidate.allocation.group,
      policy: candidate.policy,
      isOnFaultyNode: candidate.isOnFaultyNode,
      node: nameOf(candidate.client),
      reason: state.name === "counting" ? reason : { code: state.name },
    }));
    return groupBy(stays, ({ allocationId }) => allocationId).map(
      (both) => both.find(({ reason }) => !isWellPlaced(reason)) ?? both[0],
    );
  }

  /** Forgets all other jobs. */
  retain(names: readonly JobName[]): void {
    retainJobs(this.#byJob, names);
  }

  pauseAll(): void {
    for (const wait of this.all()) if (wait.state.name === "counting") this.#enter(wait, "ranks-unknown");
  }

  /** Resumes the waits whose ranks are known, and pauses the others. */
  resumeKnown({ hasRanks }: { hasRanks: boolean }): void {
    for (const [key, waits] of this.#byJob)
      this.#byJob.set(
        key,
        waits.filter((wait) => this.#pausedMs(wait) <= MAX_PAUSE_MS),
      );
    for (const wait of this.all().filter(({ state }) => state.name !== "ranks-changing"))
      if (hasRanks || wait.candidate.policy === NO_POLICY) this.#resumeIfKnown(wait);
      else this.#enter(wait, "ranks-unknown");
  }

  /**
   * Returns a wait for each of the job's candidates. A wait begins again if the target has moved. The job's other
   * waits end, unless their target is unknown or they are among the `undecided`.
   */
  update(name: JobName, candidates: readonly Candidate[], undecided: readonly Wait[]): Wait[] {
    const before = new Map(this.of(name).map((wait) => [keyOf(wait.candidate), wait]));
    const waits = candidates.map((candidate) => this.#continueOrBegin(candidate, before.get(keyOf(candidate))));
    for (const candidate of candidates) before.delete(keyOf(candidate));
    const kept = [...before.values()].filter((wait) => this.#isTargetUnknown(wait) || undecided.includes(wait));
    for (const wait of kept) {
      if (this.#isTargetUnknown(wait)) this.#resumeIfKnown(wait);
      else this.#enter(wait, "ranks-changing");
    }
    this.#byJob.set(jobKey(name), [...waits, ...kept]);
    return waits;
  }

  #continueOrBegin(candidate: Candidate, last: Wait | undefined): Wait {
    const { targetOf, clock } = this.deps;
    const targetId = targetOf(candidate.policy)?.id ?? last?.targetId;
    if (last?.state.name === "ranks-changing") this.#enter(last, "counting");
    if (
      last !== undefined &&
      (candidate.isOnFaultyNode || (last.targetId === targetId && !hasTurnedPoor(last, candidate)))
    )
      return { ...last, candidate, targetId };
    const beginning = { sinceMonoMs: clock.monoMs(), sinceMs: clock.nowMs() };
    return { candidate, targetId, state: { name: "counting" }, reason: { code: "queued" }, ...beginning };
  }

  /** A wait on a poor node continues while the target is unknown, because that rank does not depend on the target. */
  #resumeIfKnown(wait: Wait): void {
    const isKnown = !this.#isTargetUnknown(wait) || wait.candidate.rank === RANK.poor;
    this.#enter(wait, isKnown ? "counting" : "ranks-unknown");
  }

  #enter(wait: Wait, name: WaitState["name"]): void {
    const pausedMs = this.#pausedMs(wait);
    if (name === "counting") {
      wait.sinceMonoMs += pausedMs;
      wait.sinceMs += Math.round(pausedMs);
      wait.state = { name };
    } else wait.state = { name, pausedAtMonoMs: this.deps.clock.monoMs() - pausedMs };
  }

  #pausedMs({ state }: Wait): number {
    return state.name === "counting" ? 0 : this.deps.clock.monoMs() - state.pausedAtMonoMs;
  }

  #isTargetUnknown({ candidate }: Wait): boolean {
    return this.deps.targetOf(candidate.policy) === undefined;
  }
}

/**
 * An allocation that is well placed, such as one that is far by design, keeps its wait for ever. If that time counted, a
 * short loss in its zone would stop it at once.
 */
function hasTurnedPoor(last: Wait, { rank }: Candidate): boolean {
  return isWellPlaced(last.reason) && last.candidate.rank < RANK.poor && rank === RANK.poor;
}
