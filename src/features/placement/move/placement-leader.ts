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
import { JobChecks, type LeaderDeps, type Leaving } from "./job-check.js";
import { JobMoves } from "./job-move.js";
import { isUnderWay, mayStillRun, needsOwnStop } from "./move-rules.js";
import { Overview } from "./overview.js";
import { MoveOutcomes } from "./placement-outcomes.js";
import { type Budget, withBudget } from "../parts.js";
import { isOutage } from "../placement-error.js";

/** Tracks a workload for which no node was found. */
interface Search {
  backoff: Backoff;
  /** The next attempt is made at this time, on the monotonic clock. */
  untilMs: number;
  /** The flag is false for a rebalance, which is optional and so does not count as a stuck workload. */
  mustMove: boolean;
  reason: string;
}

const CHECK_MS = 1_000;
const POLICIES_MS = 5_000;
/** This timeout applies to one check of all workloads, and to one move. */
const BUDGET_MS = 30_000;
const MOVES_AT_ONCE = 16;
const SEARCH: BackoffLimits = { initialMs: 2_000, maxMs: 30_000 };
const LEAVE_MS = 2_000;

export class PlacementLeader {
  /** By the last check. */
  isLeading = false;
  readonly #moving = new Map<string, Promise<void>>();
  readonly #searches = new Map<string, Search>();
  readonly #turns = new Semaphore(MOVES_AT_ONCE);
  /** The next check follows after this delay, which is shorter than usual if a waiting workload may move sooner. */
  #nextMs = CHECK_MS;
  /** The promise resolves when something has changed since the last check began. */
  #changed = Promise.resolve();
  #wake: () => void = () => {};
  /** The policies of the requests, by the last check. Undefined: this sidecar does not lead. */
  #policies: readonly (Uint8Array | undefined)[] | undefined;
  /** The nodes were checked against the policies since the last move of a running workload. */
  #hasNewPolicyCheck = false;

  readonly #outcomes: MoveOutcomes;
  readonly #overview: Overview;
  readonly #checks: JobChecks;
  readonly #moves: JobMoves;

  constructor(private readonly deps: LeaderDeps) {
    this.#outcomes = new MoveOutcomes(deps.outcomes);
    this.#overview = new Overview(
      deps,
      () => this.#wake(),
      (id, error) => this.#failed(id, error),
    );
    this.#checks = new JobChecks(deps, (node) => this.#overview.lifeOf(node));
    this.#moves = new JobMoves(deps, this.#checks, this.#outcomes);
  }

  /** Runs until the signal aborts, and then releases the leader lock. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { health, lock, clock, logger } = this.deps;
    const pause = { sleep: (ms: number, until?: AbortSignal) => this.#pause(ms, until) };
    const workloads = every(
      pause,
      () => this.#nextMs,
      (until) => this.#turn(until),
      { onResult: health.onResult },
    );
    const policies = every(
      clock,
      () => (this.isLeading ? POLICIES_MS : CHECK_MS),
      (until) => this.#checkPolicies(until),
      { onResult: (error) => error && logger.debug({ err: error }, "could not check the nodes against the policies") },
    );
    await Promise.all([workloads(signal), policies(signal)]);
    await Promise.all(this.#moving.values());
    this.#forget();
    // If this fails, the session's TTL releases the lock.
    await lock.leave(AbortSignal.timeout(LEAVE_MS)).catch(() => {});
  }

  /** Sleeps for `ms`, but wakes early if a job, an allocation or a node changes. */
  async #pause(ms: number, signal?: AbortSignal): Promise<void> {
    const pause = childController(signal);
    await Promise.race([this.#changed, this.#checks.disconnects.change(ms, pause.signal)]);
    pause.abort();
  }

  async #turn(signal: AbortSignal): Promise<void> {
    const { lock, metrics } = this.deps;
    this.#nextMs = CHECK_MS;
    this.#changed = new Promise((resolve) => (this.#wake = resolve));
    this.isLeading = await lock.hold(signal);
    metrics.placementLeader.set(this.isLeading);
    if (this.isLeading) await this.#within(signal, (budget) => this.#checkAll(budget, signal));
    else this.#forget();
  }

  async #checkAll(budget: Budget, signal: AbortSignal): Promise<void> {
    const { clock, lock, metrics } = this.deps;
    const nowMs = clock.nowMs();
    const { ids, placed } = await this.#overview.read(signal);
    this.#policies = placed.map(({ meta }) => meta.policy);
    const checked = placed.map((job) =>
      this.#checks.check(job, budget).catch((error: unknown) => this.#failed(job.id, error)),
    );
    const leaving = (await Promise.all(checked)).filter((job) => job !== undefined);
    const toMove = leaving.filter(({ verdict }) => verdict.state === "move" || needsOwnStop(verdict));
    this.#checks.keepOnly(ids);
    const wanted = new Set(toMove.map(({ id }) => id));
    for (const id of this.#searches.keys()) if (!wanted.has(id)) this.#searches.delete(id);
    this.#outcomes.check(placed, nowMs);

    const ready = toMove.filter(
      ({ id }) => !this.#moving.has(id) && clock.monoMs() >= (this.#searches.get(id)?.untilMs ?? 0),
    );
    const isMoving = ({ id, meta, allocations }: (typeof placed)[number]) =>
      this.#moving.has(id) || isUnderWay({ placed: meta.placed, allocations, nowMs });
    const underWay = placed.filter(isMoving).length;
    // Running workloads move after those that are down, one at a time, and only after a fresh check of the policies.
    const running = this.#hasNewPolicyCheck
      ? ready.filter((job) => runs(job) && underWay < this.#parallel(job)).slice(0, 1)
      : [];
    this.#hasNewPolicyCheck = false;
    for (const job of [...ready.filter((one) => !runs(one)), ...running]) this.#begin(job, signal);

    const noNode = [...this.#searches].filter(([, { mustMove }]) => mustMove);
    const mayLive = leaving.filter(({ verdict }) => mayStillRun(verdict));
    const stuck = leaving.filter(({ verdict }) => verdict.state === "stuck");
    metrics.setStuck({ "moved-too-often": stuck.length, "may-live": mayLive.length, "no-node": noNode.length });
    this.#tell(stuck, mayLive);
    await lock.note(
      new Map([
        ...noNode.map(([id, { reason }]) => [id, reason] as const),
        ...mayLive.map(
          ({ id, meta }) =>
            [
              id,
              `the Nomad client of ${meta.placed.node} may never stop the old copy. If the node is dead, purge it from Nomad`,
            ] as const,
        ),
      ]),
      signal,
    );
    for (const { verdict } of leaving)
      if (verdict.state === "wait") this.#nextMs = Math.min(this.#nextMs, verdict.forMs ?? Infinity);
  }

  /** Logs each workload that cannot move once per placement, because its state can flap while it runs for a moment. */
  #tell(stuck: readonly Leaving[], mayLive: readonly Leaving[]): void {
    const { logger } = this.deps;
    const isNew = ({ id, meta }: Leaving, kind: string) => this.#checks.isNew(id, kind, String(meta.placed.atMs));
    for (const job of stuck.filter((one) => isNew(one, "stuck")))
      logger.error(
        { job: job.id, node: job.meta.placed.node, moves: job.meta.placed.moves, ...job.verdict },
        "workload is stuck: it was moved too often, and now stays where it is",
      );
    for (const job of mayLive.filter((one) => isNew(one, "may still run")))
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
  #begin({ id, verdict }: Leaving, signal: AbortSignal): void {
    const move = this.#turns
      .run(() => this.#within(signal, (budget) => this.#moves.move(id, !this.#searches.has(id), budget, signal)))
      .catch((error: unknown) => {
        this.#failed(id, error);
        // An outage needs no backoff: the next check tries again.
        return isOutage(error) ? undefined : textOf(error);
      })
      .then((reason) => {
        this.#moving.delete(id);
        if (reason === undefined) this.#searches.delete(id);
        else this.#searchAgain(id, verdict.cause !== "rebalance", reason);
      });
    this.#moving.set(id, move);
  }

  /**
   * Schedules the next search for a node. It keeps the first reason, because later ones differ only in their numbers
   * and each change would be a write to KV.
   */
  #searchAgain(id: string, mustMove: boolean, newest: string): void {
    const { random, clock } = this.deps;
    const { backoff, reason } = this.#searches.get(id) ?? { backoff: new Backoff(random, SEARCH), reason: newest };
    this.#searches.set(id, { backoff, untilMs: clock.monoMs() + backoff.next(), mustMove, reason });
  }

  /** Logs a job's failure once. It skips outages of Nomad or Consul, which the health log reports. */
  #failed(id: string, error: unknown): undefined {
    if (isOutage(error)) return;
    this.deps.leftOut.add("placement", `job ${id}`, error, { isLogged: true });
    if (this.#checks.isNew(id, "failure", textOf(error)))
      this.deps.logger.warn({ job: id, err: error }, "could not check or move a workload; the others are not affected");
  }

  /** Returns the limit on moves in progress below which this running workload may start to move. */
  #parallel({ meta, verdict }: Leaving): number {
    if (verdict.cause === "policy") return 1;
    return this.deps.policies.of(meta.policy)?.gains.of(meta.placed.node)?.rebalance.maxParallel ?? 0;
  }

  #forget(): void {
    for (const part of [this.deps.policies, this.#overview, this.#checks, this.#outcomes]) part.forget();
    this.#searches.clear();
    this.#policies = undefined;
    this.deps.metrics.setStuck(undefined);
  }

  #within<T>(signal: AbortSignal, act: (budget: Budget) => Promise<T>): Promise<T> {
    const nowMs = () => this.deps.clock.monoMs();
    return withBudget(signal, nowMs() + BUDGET_MS, nowMs, act, (error, isLate) =>
      isLate ? new Error(`not done within ${BUDGET_MS / 1_000} s`, { cause: error }) : error,
    );
  }
}

/** Returns true if the workload still runs and moves only because of a policy, so it can wait for other moves. */
function runs({ verdict: { cause } }: Leaving): boolean {
  return cause === "policy" || cause === "rebalance";
}

function textOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
