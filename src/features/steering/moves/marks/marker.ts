/**
 * Keeps allocations out of Consul's rotation while they wait for their stops. One rule removes marks: the leader lists all
 * that exist, and removes each one that no wait of its own and no finished stop explains. A new leader thus calls off the
 * waits of the last one, even if the ledger has lost their records.
 */
import type { Logger } from "pino";
import { AgentError } from "../../../../agents/agent-error.js";
import type { ConsulMarks } from "../../../../agents/consul/marks.js";
import { jobKey, type JobName } from "../../../../agents/nomad/job-name.js";
import type { Clock } from "../../../../runtime/clock.js";
import type { PauseReader } from "../../../placement/leader/pause.js";
import { serviceIdPrefix } from "../../health/registries.js";
import type { AllocationMove } from "../../ledger.js";
import type { Round } from "../../round/round.js";
import { JOB_RECHECK_INTERVAL_MS } from "../job-turns.js";
import type { MoveSearch } from "../move-step.js";
import { failedCall } from "../stay.js";
import type { StayReason } from "../stay-reason.js";
import { MAX_READING_AGE_MS, type MarkPlan } from "../stop-guard.js";

export interface MarkerDeps {
  consul: ConsulMarks;
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  clock: Pick<Clock, "monoMs">;
  logger: Pick<Logger, "info" | "warn">;
}

export interface MarkRequest {
  move: AllocationMove;
  plan: MarkPlan;
  /** The search that has found the move. */
  search: Pick<MoveSearch, "postpone">;
}

/** All times are monotonic. */
interface Wait extends MarkRequest {
  sinceMs: number;
  dueAtMs: number;
  checkAtMs: number;
  marks: number;
  /** True if the mark has failed, and the stop goes ahead without it. */
  isWaived: boolean;
}

/** The node's agent removes a mark at its next full sync. The one after that comes at least a minute later. */
const MAX_MARKS = 2;
/** Another job's move can hold up a stop for minutes, and the instance must not stay out of rotation meanwhile. */
const MAX_WAIT_MS = 120_000;
/** Rounds can follow each other within a second, and each check reads the health of a whole group. */
const CHECK_INTERVAL_MS = 4_000;
/** A sweep at this interval also finds a mark that has arrived late, from a slow write or from a former leader. */
const SWEEP_INTERVAL_MS = 60_000;
/** The timeout of a mark that the stop can do without. */
const OPTIONAL_MARK_TIMEOUT_MS = 3_000;
const MAX_REST_MS = 1_800_000;

export class Marker {
  /** True if Consul has said that the token may mark. */
  mayMark = false;
  /** The waits by jobKey(), the oldest first. */
  readonly #waits = new Map<string, Wait>();
  /** For each job, how many of its stops were called off since the last one that took place. */
  readonly #calledOff = new Map<string, number>();
  #lastStoppedId: string | undefined;
  #sweepAtMs = -Infinity;

  constructor(private readonly deps: MarkerDeps) {}

  /** The moves whose allocations are marked. */
  get moves(): AllocationMove[] {
    return [...this.#waits.values()].map(({ move }) => move);
  }

  /** Returns a move whose wait is over. */
  dueMove(): AllocationMove | undefined {
    return [...this.#waits.values()].find(({ dueAtMs }) => dueAtMs <= this.deps.clock.monoMs())?.move;
  }

  /** Returns true if the last reading before the stop of a due move shows that its mark has lasted. */
  hasLasted(move: AllocationMove, { unmarkedIds }: MarkPlan): boolean {
    return unmarkedIds.length === 0 || this.#waits.get(jobKey(move))?.isWaived === true;
  }

  /** Marks the allocation. The ledger must have the move among those that are `marked`. */
  async begin(request: MarkRequest, round: Round): Promise<void> {
    const sinceMs = this.deps.clock.monoMs();
    const checkAtMs = sinceMs + CHECK_INTERVAL_MS;
    const wait: Wait = { sinceMs, dueAtMs: Infinity, checkAtMs, marks: 0, isWaived: false, ...request };
    this.#waits.set(jobKey(request.move), wait);
    await this.#mark(wait, request.plan, round);
  }

  /** The mark stays, because Nomad can take a while to deregister the services. It then goes with them. */
  noteStopped(move: AllocationMove): void {
    this.#waits.delete(jobKey(move));
    this.#calledOff.delete(jobKey(move));
    this.#lastStoppedId = move.allocationId;
  }

  /** Ends the job's wait. The next review removes its mark. */
  drop(name: JobName): void {
    if (this.#waits.delete(jobKey(name))) this.#sweepAtMs = -Infinity;
  }

  /** Leaves the marks to the next leader. */
  resign(): void {
    this.#waits.clear();
    this.#calledOff.clear();
    this.#sweepAtMs = -Infinity;
  }

  /** Checks each wait, and removes the marks whose stops are off. A call that fails does not end the round. */
  async review(round: Round): Promise<void> {
    const { pause, clock } = this.deps;
    const recorded = new Set(round.ledger.marked?.map(({ allocationId }) => allocationId));
    const isOff = round.mode === "stopping" || pause.isPaused;
    for (const { move, sinceMs } of this.#waits.values())
      if (isOff || !recorded.has(move.allocationId) || clock.monoMs() - sinceMs > MAX_WAIT_MS) this.drop(move);
    const due = [...this.#waits.values()].filter(({ checkAtMs }) => checkAtMs <= clock.monoMs());
    await Promise.all(due.map((wait) => this.#check(wait, round)));
    if (clock.monoMs() < this.#sweepAtMs) return;
    try {
      await this.#sweep(round);
    } catch (error) {
      round.failLater(agentError(error, round));
    }
  }

  async #check(wait: Wait, round: Round): Promise<void> {
    wait.checkAtMs = this.deps.clock.monoMs() + CHECK_INTERVAL_MS;
    const verdict = await wait.plan
      .judgeAgain(round.signal)
      .catch((error: unknown) => ({ stay: failedCall(wait.move, agentError(error, round)) }));
    if (verdict.stay !== undefined) return this.#callOff(wait, verdict.stay);
    if (verdict.mark === undefined || this.hasLasted(wait.move, verdict.mark)) return;
    if (wait.marks >= MAX_MARKS) return this.#fail(wait, "The node's Consul agent removed the mark twice.");
    if (await round.stillLeads()) await this.#mark(wait, verdict.mark, round);
  }

  async #mark(wait: Wait, { node, unmarkedIds, waitMs, isNeeded, readAtMs }: MarkPlan, round: Round): Promise<void> {
    const { consul, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return this.drop(wait.move);
    if (clock.monoMs() - readAtMs > MAX_READING_AGE_MS) return this.#callOff(wait, { code: "reading-too-old" });
    wait.marks += 1;
    try {
      const options = { signal: round.signal, ...(!isNeeded && { timeoutMs: OPTIONAL_MARK_TIMEOUT_MS }) };
      if (unmarkedIds.length > 0) await consul.addMarks(node, unmarkedIds, options);
    } catch (error) {
      return this.#fail(wait, `The call failed: ${agentError(error, round).message}`);
    }
    wait.dueAtMs = clock.monoMs() + waitMs;
    logger.info({ waitMs, ...logFields(wait) }, "took an allocation out of Consul's rotation before its stop");
  }

  #fail(wait: Wait, error: string): void {
    if (wait.plan.isNeeded) return this.#callOff(wait, { code: "mark-failed", error });
    this.deps.logger.warn({ error, ...logFields(wait) }, "moving an allocation that is still in Consul's rotation");
    wait.isWaived = true;
    wait.dueAtMs = this.deps.clock.monoMs();
  }

  /** The mark itself can be the cause, as when a sibling fails under the added load. The job's rest therefore doubles. */
  #callOff(wait: Wait, reason: StayReason): void {
    const { move, plan, search } = wait;
    const earlier = this.#calledOff.get(jobKey(move)) ?? 0;
    this.#calledOff.set(jobKey(move), earlier + 1);
    const factor = plan.isOnFaultyNode ? 1 : 2 ** earlier;
    search.postpone(move, Math.min(JOB_RECHECK_INTERVAL_MS * factor, MAX_REST_MS), reason);
    this.drop(move);
  }

  async #sweep({ ledger: { move, replacing = [] }, signal }: Round): Promise<void> {
    const { consul, clock, logger } = this.deps;
    this.mayMark = await consul.mayMark({ signal });
    const stopped = [move ?? [], replacing]
      .flat()
      .filter(({ isStopped, allocationId }) => isStopped || allocationId === this.#lastStoppedId);
    const kept = [...this.moves, ...stopped].map(({ allocationId }) => serviceIdPrefix(allocationId));
    for (const mark of this.mayMark ? await consul.marks({ signal }) : []) {
      if (kept.some((prefix) => mark.serviceId.startsWith(prefix))) continue;
      await consul.removeMark(mark, { signal });
      logger.info(mark, "put an instance back into Consul's rotation, because its stop is off");
    }
    this.#sweepAtMs = clock.monoMs() + SWEEP_INTERVAL_MS;
  }
}

function logFields({ move: { node, namespace, jobId, allocationId } }: Wait) {
  return { node, namespace, job: jobId, allocation: allocationId };
}

/** Throws any error that is not a failed call to Consul or Nomad. */
function agentError(error: unknown, { signal }: Round): Error {
  if (!(error instanceof AgentError) || signal.aborted) throw error;
  return error;
}
