/**
 * Keeps allocations out of Consul's rotation while they wait for their stops. Each wait has a loop of its own, which puts
 * the allocation back as soon as its stop is off, because a round can take half a minute. A sweep lists all marks, and removes
 * each one that no wait and no finished stop explains. A new leader calls off the waits of the last one.
 */
import type { Logger } from "pino";
import { AgentError } from "../../../../agents/agent-error.js";
import type { ConsulMarks, Mark } from "../../../../agents/consul/marks.js";
import { jobKey, type JobName } from "../../../../agents/nomad/job-name.js";
import { type Clock, waitAtMost } from "../../../../runtime/clock.js";
import type { PauseReader } from "../../../placement/leader/pause.js";
import { serviceIdPrefix } from "../../health/registries.js";
import { type AllocationMove, inPhase } from "../../ledger.js";
import type { Round } from "../../round/round.js";
import { JOB_RECHECK_INTERVAL_MS } from "../job-turns.js";
import type { MoveSearch } from "../move-step.js";
import { failedCall } from "../stay.js";
import type { StayReason, Verdict } from "../stay-reason.js";
import { MAX_READING_AGE_MS, type MarkPlan, type SafeStop } from "../stop-guard.js";
import { GroupSignals, type GroupSignalsDeps } from "./group-signals.js";
import { keepMarkedUntilGone, type StoppedMarksDeps } from "./stopped-marks.js";

export interface MarkerDeps extends GroupSignalsDeps {
  consul: ConsulMarks & GroupSignalsDeps["consul"] & StoppedMarksDeps["consul"];
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  clock: Pick<Clock, "monoMs" | "sleep">;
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
  /** A wait is `stopping` during the call to Nomad, `stopped` after it, and `off` if its mark must go. */
  state: "waiting" | "stopping" | "stopped" | "off";
  sinceMs: number;
  dueAtMs: number;
  judgeAtMs: number;
  /** The group's fingerprint before it was last judged. */
  fingerprint?: string;
  marks: number;
  /** True if the mark has failed, and the stop goes ahead without it. */
  isWaived: boolean;
}

/** The node's agent removes a mark at its next full sync. The one after that comes at least a minute later. */
const MAX_MARKS = 2;
/** Another job's move can hold up a stop for minutes, and the instance must not stay out of rotation meanwhile. */
const MAX_WAIT_MS = 120_000;
const POLL_INTERVAL_MS = 500;
/** A group is also judged without a new fingerprint, which does not show that the node's agent has removed the mark. */
const JUDGE_INTERVAL_MS = 4_000;
/** A sweep at this interval also finds a mark that has arrived late, from a slow write or from a former leader. */
const SWEEP_INTERVAL_MS = 60_000;
/** The timeout of a mark that the stop can do without. */
const OPTIONAL_MARK_TIMEOUT_MS = 3_000;
const MAX_REST_MS = 1_800_000;
const CANNOT_REMOVE = "an instance may stay out of Consul's rotation, because its mark could not be removed";

export class Marker {
  /** True if Consul has said that the token may mark. */
  mayMark = false;
  /** The waits by jobKey(), the oldest first. */
  readonly #waits = new Map<string, Wait>();
  /** For each job, how many of its stops were called off since the last one that took place. */
  readonly #calledOff = new Map<string, number>();
  #lastStoppedId: string | undefined;
  #sweepAtMs = -Infinity;
  /** The removal of the last leader's marks. */
  #takingOver: Promise<void> | undefined;
  readonly #signals: GroupSignals;

  constructor(private readonly deps: MarkerDeps) {
    this.#signals = new GroupSignals(deps);
  }

  /** The moves whose allocations are marked. */
  get moves(): AllocationMove[] {
    return [...this.#waits.values()].map(({ move }) => move);
  }

  /** Returns a move whose wait is over. */
  dueMove(): AllocationMove | undefined {
    return [...this.#waits.values()].find(({ dueAtMs }) => dueAtMs <= this.deps.clock.monoMs())?.move;
  }

  /** Returns true if the move is still due, and the last reading before its stop shows that its mark has lasted. */
  hasLasted(move: AllocationMove, { unmarkedIds }: MarkPlan): boolean {
    const wait = this.#dueWaitOf(move);
    return wait !== undefined && (unmarkedIds.length === 0 || wait.isWaived);
  }

  /** Marks the allocation. The ledger must have the move among those that are `marked`. */
  async begin(request: MarkRequest, round: Round): Promise<void> {
    const sinceMs = this.deps.clock.monoMs();
    const times = { sinceMs, dueAtMs: Infinity, judgeAtMs: sinceMs };
    const wait: Wait = { state: "waiting", marks: 0, isWaived: false, ...times, ...request };
    this.#waits.set(jobKey(wait.move), wait);
    const drain = await this.#signals.reasonInDrain(wait.plan, round.signal).catch(asReason(wait, round));
    if (drain !== undefined) return this.#callOff(wait, drain);
    await this.#mark(wait, wait.plan, round);
    this.#watch(wait, round).catch((error: unknown) => {
      if (round.signal.aborted) return;
      this.deps.logger.warn({ err: error, ...logFields(wait) }, CANNOT_REMOVE);
      this.#end(wait, "call-failed");
      this.#sweepAtMs = -Infinity;
    });
  }

  /** Call this just before the stop. Returns false if that was called off since it was decided, or must wait again. */
  beginStop(move: AllocationMove): boolean {
    const wait = this.#dueWaitOf(move);
    if (wait !== undefined) wait.state = "stopping";
    return wait !== undefined;
  }

  /** The mark stays, because Nomad can take a while to deregister the services. It then goes with them. */
  noteStopped(move: AllocationMove): void {
    const wait = this.#waits.get(jobKey(move));
    if (wait !== undefined) wait.state = "stopped";
    this.#waits.delete(jobKey(move));
    this.#calledOff.delete(jobKey(move));
    this.#lastStoppedId = move.allocationId;
  }

  /** Ends the job's wait, and logs the code of the reason. Its loop then removes the mark, or else the next review does. */
  drop(name: JobName, reason: string): void {
    const wait = this.#waits.get(jobKey(name));
    if (wait === undefined) return;
    this.deps.logger.info({ reason, ...logFields(wait) }, "called off the stop of a marked allocation");
    wait.state = "off";
    this.#waits.delete(jobKey(name));
    this.#sweepAtMs = -Infinity;
  }

  /** Leaves the marks to the next leader. */
  resign(): void {
    this.#waits.clear();
    this.#calledOff.clear();
    this.#sweepAtMs = -Infinity;
  }

  /**
   * Removes all marks, without waiting for a round or reading the ledger. Call this when the process has won the lock. If
   * it fails, the sweeps try again, provided that the token may mark.
   */
  takeOver(): void {
    this.resign();
    this.#takingOver = this.#removeMarks(() => true).catch((err: unknown) =>
      this.deps.logger.warn({ err }, CANNOT_REMOVE),
    );
  }

  /** Ends the waits that the round rules out, and sweeps if that is due. A call that fails does not end the round. */
  async review(round: Round): Promise<void> {
    await this.#takingOver;
    const recorded = new Set(inPhase(round.ledger, "marked").map(({ allocationId }) => allocationId));
    for (const move of this.moves)
      if (round.mode === "stopping") this.drop(move, "leader-stopping");
      else if (!recorded.has(move.allocationId)) this.drop(move, "stop-skipped");
    if (this.deps.clock.monoMs() < this.#sweepAtMs) return;
    try {
      await this.#sweep(round);
    } catch (error) {
      round.failLater(agentError(error, round));
    }
  }

  #dueWaitOf(move: AllocationMove): Wait | undefined {
    const wait = this.#waits.get(jobKey(move));
    return wait !== undefined && wait.dueAtMs <= this.deps.clock.monoMs() ? wait : undefined;
  }

  /** Every call gives the round time to end the wait, or to begin its stop. */
  #isWaiting(wait: Wait): boolean {
    return wait.state === "waiting" && this.#waits.get(jobKey(wait.move)) === wait;
  }

  #end(wait: Wait, reason: string): void {
    if (this.#isWaiting(wait)) this.drop(wait.move, reason);
  }

  /** The loop outlasts the round that has made the mark, and uses only its signal and its test of the lock. */
  async #watch(wait: Wait, round: Round): Promise<void> {
    const { signal } = round;
    while (this.#waits.get(jobKey(wait.move)) === wait) {
      await this.deps.clock.sleep(POLL_INTERVAL_MS, signal);
      if (signal.aborted) return;
      if (this.#isWaiting(wait)) await this.#check(wait, round);
    }
    if (wait.state === "off") await this.#removeMarks((mark) => isOf(wait.move, mark), signal);
    else if (wait.state === "stopped" && !wait.isWaived) await this.#keepMarked(wait, round);
  }

  async #keepMarked(wait: Wait, round: Round): Promise<void> {
    try {
      await keepMarkedUntilGone(
        this.deps,
        { node: wait.plan.node, allocationId: wait.move.allocationId },
        round.signal,
      );
    } catch (error) {
      const fields = { err: agentError(error, round), ...logFields(wait) };
      this.deps.logger.warn(fields, "a stopped allocation can return to Consul's rotation until its services are gone");
    }
  }

  async #check(wait: Wait, round: Round): Promise<void> {
    const { pause, clock, logger } = this.deps;
    if (pause.isPaused) return this.#end(wait, "paused");
    if (clock.monoMs() - wait.sinceMs > MAX_WAIT_MS) return this.#end(wait, "waited-too-long");
    const toReason = asReason(wait, round);
    const judging = this.#judgeIfChanged(wait, round.signal).catch((error: unknown) => ({ stay: toReason(error) }));
    const verdict = (await waitAtMost(clock, MAX_READING_AGE_MS, judging)) ?? { stay: { code: "reading-too-old" } };
    if (verdict.stay !== undefined) return this.#callOff(wait, verdict.stay);
    const { mark: plan } = verdict;
    if (plan === undefined || plan.unmarkedIds.length === 0 || wait.isWaived || !this.#isWaiting(wait)) return;
    if (wait.marks >= MAX_MARKS) return this.#fail(wait, "The node's Consul agent removed the mark twice.");
    logger.info(logFields(wait), "the node's Consul agent has removed a mark in its periodic sync: marking again");
    wait.dueAtMs = Infinity;
    if (await round.stillLeads().catch(() => false)) await this.#mark(wait, plan, round);
  }

  async #judgeIfChanged(wait: Wait, signal: AbortSignal): Promise<Verdict<Pick<SafeStop, "mark">>> {
    const { clock } = this.deps;
    const [drain, fingerprint] = await Promise.all([
      this.#signals.reasonInDrain(wait.plan, signal),
      this.#signals.fingerprint(wait.move, wait.plan, signal),
    ]);
    if (drain !== undefined) return { stay: drain };
    if (fingerprint === wait.fingerprint && clock.monoMs() < wait.judgeAtMs) return {};
    wait.fingerprint = fingerprint;
    wait.judgeAtMs = clock.monoMs() + JUDGE_INTERVAL_MS;
    return wait.plan.judgeAgain(signal);
  }

  async #mark(wait: Wait, { node, unmarkedIds, waitMs, isNeeded, readAtMs }: MarkPlan, round: Round): Promise<void> {
    const { consul, pause, clock, logger } = this.deps;
    if (!(await pause.allowsMoves(round.signal))) return this.#end(wait, "paused");
    if (!this.#isWaiting(wait)) return;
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
    if (!this.#isWaiting(wait)) return;
    const { move, plan, search } = wait;
    const earlier = this.#calledOff.get(jobKey(move)) ?? 0;
    this.#calledOff.set(jobKey(move), earlier + 1);
    const factor = plan.isOnFaultyNode ? 1 : 2 ** earlier;
    search.postpone(move, Math.min(JOB_RECHECK_INTERVAL_MS * factor, MAX_REST_MS), reason);
    this.drop(move, reason.code);
  }

  async #sweep({ ledger: { moves }, signal }: Round): Promise<void> {
    const { consul, clock } = this.deps;
    this.mayMark = await consul.mayMark({ signal });
    const stopped = moves.filter(({ isStopped, allocationId }) => isStopped || allocationId === this.#lastStoppedId);
    if (this.mayMark) await this.#removeMarks((mark) => !stopped.some((one) => isOf(one, mark)), signal);
    this.#sweepAtMs = clock.monoMs() + SWEEP_INTERVAL_MS;
  }

  /** Keeps the marks of the waits. It lists the marks first, because an operator's maintenance replaces a mark under the same ID. */
  async #removeMarks(isDue: (mark: Mark) => boolean, signal?: AbortSignal): Promise<void> {
    const { consul, logger } = this.deps;
    const options = signal && { signal };
    for (const mark of await consul.marks(options)) {
      if (!isDue(mark) || this.moves.some((move) => isOf(move, mark))) continue;
      await consul.removeMark(mark, options);
      logger.info(mark, "put an instance back into Consul's rotation, because its stop is off");
    }
  }
}

function isOf({ allocationId }: AllocationMove, { serviceId }: Mark): boolean {
  return serviceId.startsWith(serviceIdPrefix(allocationId));
}

function asReason({ move }: Wait, round: Round): (error: unknown) => StayReason {
  return (error) => failedCall(move, agentError(error, round));
}

function logFields({ move: { node, namespace, jobId, allocationId } }: Wait) {
  return { node, namespace, job: jobId, allocation: allocationId };
}

/** Throws any error that is not a failed call to Consul or Nomad. */
function agentError(error: unknown, { signal }: Round): Error {
  if (!(error instanceof AgentError) || signal.aborted) throw error;
  return error;
}
