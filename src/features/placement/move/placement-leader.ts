/**
 * Runs failover. One of the sidecars with --enable-placement is elected placement leader. Every second, and as soon as
 * something changes, it checks each workload that IBRL has placed:
 *
 *   check ─► MoveDecision (move-rules.ts)
 *              fine    The workload stays where it is.
 *              wait    It moves later, because its old allocation may still run.
 *              stuck   It has moved too often, and a person must investigate.
 *              move ─► moving (job-move.ts) ─► registered on another node
 *                       ▲    │ no node can run it
 *                       │    ▼
 *                      searching: retried after 2 to 30 s
 *
 * Each check decides from scratch, and only moves and searches in progress are kept in memory. Everything else about a
 * workload is in its job's meta, so any other sidecar can take over.
 */
import { childController } from "../../../runtime/child-signal.js";
import { Backoff, type BackoffLimits } from "../../../runtime/backoff.js";
import { every } from "../../../runtime/loops.js";
import { Semaphore } from "../../../runtime/semaphore.js";
import { JobChecks, type LeaderDeps, type JobToMove } from "./job-check.js";
import { JobMoves } from "./job-move.js";
import { isMoveInProgress, mayStillRun, needsNewStopTimeout } from "./move-rules.js";
import { JobOverview } from "./overview.js";
import { MoveOutcomes } from "./placement-outcomes.js";
import { type Budget, withBudget } from "../parts.js";
import { isOutage } from "../placement-error.js";

/** Tracks a workload for which no node was found. */
interface NodeSearch {
  backoff: Backoff;
  /** The next attempt is made at this time, on the monotonic clock. */
  retryAtMs: number;
  /** The flag is false for a rebalance, which is optional and so does not count as a stuck workload. */
  mustMove: boolean;
  reason: string;
}

const CHECK_INTERVAL_MS = 1_000;
const POLICY_CHECK_INTERVAL_MS = 5_000;
/** This timeout applies to one check of all workloads, and to one move. */
const OPERATION_TIMEOUT_MS = 30_000;
const MAX_CONCURRENT_MOVES = 16;
const SEARCH_BACKOFF: BackoffLimits = { initialMs: 2_000, maxMs: 30_000 };
const RELEASE_TIMEOUT_MS = 2_000;

export class PlacementLeader {
  /** By the last check. */
  isLeading = false;
  readonly #moving = new Map<string, Promise<void>>();
  readonly #searches = new Map<string, NodeSearch>();
  readonly #moveSlots = new Semaphore(MAX_CONCURRENT_MOVES);
  /** The next check follows after this delay, which is shorter than usual if a waiting workload may move sooner. */
  #nextCheckDelayMs = CHECK_INTERVAL_MS;
  /** The promise resolves when something has changed since the last check began. */
  #changed = Promise.resolve();
  #wake: () => void = () => {};
  /** The policies of the requests, by the last check. Undefined: this sidecar does not lead. */
  #policies: readonly (Uint8Array | undefined)[] | undefined;
  /** The nodes were checked against the policies since the last move of a running workload. */
  #hasNewPolicyCheck = false;

  readonly #outcomes: MoveOutcomes;
  readonly #overview: JobOverview;
  readonly #checks: JobChecks;
  readonly #moves: JobMoves;

  constructor(private readonly deps: LeaderDeps) {
    this.#outcomes = new MoveOutcomes(deps.outcomes);
    this.#overview = new JobOverview(
      deps,
      () => this.#wake(),
      (id, error) => this.#logJobFailure(id, error),
    );
    this.#checks = new JobChecks(deps, (node) => this.#overview.livenessOf(node));
    this.#moves = new JobMoves(deps, this.#checks, this.#outcomes);
  }

  /** Runs until the signal aborts, and then releases the leader lock. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { health, lock, clock, logger } = this.deps;
    const pause = { sleep: (ms: number, until?: AbortSignal) => this.#sleepUntilChange(ms, until) };
    const workloads = every(
      pause,
      () => this.#nextCheckDelayMs,
      (until) => this.#runRound(until),
      { onResult: health.onResult },
    );
    const policies = every(
      clock,
      () => (this.isLeading ? POLICY_CHECK_INTERVAL_MS : CHECK_INTERVAL_MS),
      (until) => this.#checkPolicies(until),
      { onResult: (error) => error && logger.debug({ err: error }, "could not check the nodes against the policies") },
    );
    await Promise.all([workloads(signal), policies(signal)]);
    await Promise.all(this.#moving.values());
    this.#forget();
    // If this fails, the session's TTL releases the lock.
    await lock.release(AbortSignal.timeout(RELEASE_TIMEOUT_MS)).catch(() => {});
  }

  /** Sleeps for `ms`, but wakes early if a job, an allocation or a node changes. */
  async #sleepUntilChange(ms: number, signal?: AbortSignal): Promise<void> {
    const pause = childController(signal);
    await Promise.race([this.#changed, this.#checks.disconnects.waitForChange(ms, pause.signal)]);
    pause.abort();
  }

  async #runRound(signal: AbortSignal): Promise<void> {
    const { lock, metrics } = this.deps;
    this.#nextCheckDelayMs = CHECK_INTERVAL_MS;
    this.#changed = new Promise((resolve) => (this.#wake = resolve));
    this.isLeading = await lock.hold(signal);
    metrics.placementLeader.set(this.isLeading);
    if (this.isLeading) await this.#withTimeout(signal, (budget) => this.#checkAll(budget, signal));
    else this.#forget();
  }

  async #checkAll(budget: Budget, signal: AbortSignal): Promise<void> {
    const { clock, lock, metrics } = this.deps;
    const nowMs = clock.nowMs();
    const { ids, placed } = await this.#overview.read(signal);
    this.#policies = placed.map(({ meta }) => meta.policy);
    const checked = placed.map((job) =>
      this.#checks.check(job, budget).catch((error: unknown) => this.#logJobFailure(job.id, error)),
    );
    const leaving = (await Promise.all(checked)).filter((job) => job !== undefined);
    const toMove = leaving.filter(
      ({ moveDecision }) => moveDecision.state === "move" || needsNewStopTimeout(moveDecision),
    );
    this.#checks.retainJobs(ids);
    const wanted = new Set(toMove.map(({ id }) => id));
    for (const id of this.#searches.keys()) if (!wanted.has(id)) this.#searches.delete(id);
    this.#outcomes.check(placed, nowMs);

    const ready = toMove.filter(
      ({ id }) => !this.#moving.has(id) && clock.monoMs() >= (this.#searches.get(id)?.retryAtMs ?? 0),
    );
    const isMoving = ({ id, meta, allocations }: (typeof placed)[number]) =>
      this.#moving.has(id) || isMoveInProgress({ placed: meta.placed, allocations, nowMs });
    const underWay = placed.filter(isMoving).length;
    // Running workloads move after those that are down, one at a time, and only after a fresh check of the policies.
    const running = this.#hasNewPolicyCheck
      ? ready.filter((job) => isPolicyMove(job) && underWay < this.#maxParallelMoves(job)).slice(0, 1)
      : [];
    this.#hasNewPolicyCheck = false;
    for (const job of [...ready.filter((one) => !isPolicyMove(one)), ...running]) this.#startMove(job, signal);

    const noNode = [...this.#searches].filter(([, { mustMove }]) => mustMove);
    const mayBeRunning = leaving.filter(({ moveDecision }) => mayStillRun(moveDecision));
    const stuck = leaving.filter(({ moveDecision }) => moveDecision.state === "stuck");
    metrics.setStuck({ "moved-too-often": stuck.length, "may-live": mayBeRunning.length, "no-node": noNode.length });
    this.#logBlockedMoves(stuck, mayBeRunning);
    await lock.publishBlockedMoves(
      new Map([
        ...noNode.map(([id, { reason }]) => [id, reason] as const),
        ...mayBeRunning.map(
          ({ id, meta }) =>
            [
              id,
              `the Nomad client of ${meta.placed.node} may never stop the old copy. If the node is dead, purge it from Nomad`,
            ] as const,
        ),
      ]),
      signal,
    );
    for (const { moveDecision } of leaving)
      if (moveDecision.state === "wait")
        this.#nextCheckDelayMs = Math.min(this.#nextCheckDelayMs, moveDecision.forMs ?? Infinity);
  }

  /** Logs each workload that cannot move once per placement, because its state can flap while it runs for a moment. */
  #logBlockedMoves(stuck: readonly JobToMove[], mayBeRunning: readonly JobToMove[]): void {
    const { logger } = this.deps;
    const isNew = ({ id, meta }: JobToMove, kind: string) => this.#checks.shouldLog(id, kind, String(meta.placed.atMs));
    for (const job of stuck.filter((one) => isNew(one, "stuck")))
      logger.error(
        { job: job.id, node: job.meta.placed.node, moves: job.meta.placed.moves, ...job.moveDecision },
        "workload is stuck: it was moved too often, and now stays where it is",
      );
    for (const job of mayBeRunning.filter((one) => isNew(one, "may still run")))
      logger.warn(
        { job: job.id, node: job.meta.placed.node },
        "a workload does not move: the Nomad client of its node may never stop the old copy " +
          "(before 1.10.2 it stops one at a time). If the node is dead, purge it from Nomad",
      );
  }

  /** Runs in a loop of its own, so that a slow or failing policy delays no failover. */
  async #checkPolicies(signal: AbortSignal): Promise<void> {
    if (this.#policies === undefined) return;
    await this.deps.policies.check(this.#policies, signal);
    this.#hasNewPolicyCheck = true;
    this.#wake();
  }

  /** Starts the move in the background, so that a slow or failing move delays no other. */
  #startMove({ id, moveDecision }: JobToMove, signal: AbortSignal): void {
    const move = this.#moveSlots
      .run(() => this.#withTimeout(signal, (budget) => this.#moves.move(id, !this.#searches.has(id), budget, signal)))
      .catch((error: unknown) => {
        this.#logJobFailure(id, error);
        // An outage needs no backoff: the next check tries again.
        return isOutage(error) ? undefined : errorMessage(error);
      })
      .then((reason) => {
        this.#moving.delete(id);
        if (reason === undefined) this.#searches.delete(id);
        else this.#scheduleSearch(id, moveDecision.cause !== "rebalance", reason);
      });
    this.#moving.set(id, move);
  }

  /**
   * Schedules the next search for a node. It keeps the first reason, because later ones differ only in their numbers
   * and each change would be a write to KV.
   */
  #scheduleSearch(id: string, mustMove: boolean, newest: string): void {
    const { random, clock } = this.deps;
    const { backoff, reason } = this.#searches.get(id) ?? {
      backoff: new Backoff(random, SEARCH_BACKOFF),
      reason: newest,
    };
    this.#searches.set(id, { backoff, retryAtMs: clock.monoMs() + backoff.next(), mustMove, reason });
  }

  /** Logs a job's failure once. It skips outages of Nomad or Consul, which the health log reports. */
  #logJobFailure(id: string, error: unknown): undefined {
    if (isOutage(error)) return;
    this.deps.leftOut.add("placement", `job ${id}`, error, { isLogged: true });
    if (this.#checks.shouldLog(id, "failure", errorMessage(error)))
      this.deps.logger.warn({ job: id, err: error }, "could not check or move a workload; the others are not affected");
  }

  /** Returns the limit on moves in progress below which this running workload may start to move. */
  #maxParallelMoves({ meta, moveDecision }: JobToMove): number {
    if (moveDecision.cause === "policy") return 1;
    return this.deps.policies.resultsFor(meta.policy)?.targets.targetFor(meta.placed.node)?.rebalance.maxParallel ?? 0;
  }

  #forget(): void {
    for (const part of [this.deps.policies, this.#overview, this.#checks, this.#outcomes]) part.forget();
    this.#searches.clear();
    this.#policies = undefined;
    this.deps.metrics.setStuck(undefined);
  }

  #withTimeout<T>(signal: AbortSignal, act: (budget: Budget) => Promise<T>): Promise<T> {
    const nowMs = () => this.deps.clock.monoMs();
    return withBudget(signal, nowMs() + OPERATION_TIMEOUT_MS, nowMs, act, (error, isPastDeadline) =>
      isPastDeadline ? new Error(`not done within ${OPERATION_TIMEOUT_MS / 1_000} s`, { cause: error }) : error,
    );
  }
}

/** Returns true if the workload still runs and moves only because of a policy, so it can wait for other moves. */
function isPolicyMove({ moveDecision: { cause } }: JobToMove): boolean {
  return cause === "policy" || cause === "rebalance";
}

function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
