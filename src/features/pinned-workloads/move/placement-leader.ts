/**
 * Runs failover while this process is the placement leader (placement/leader/election.ts). Every second, and as soon as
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
import type { Logger } from "pino";
import pLimit from "p-limit";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { NomadJobs } from "../../../agents/nomad/api.js";
import { childController } from "../../../runtime/child-signal.js";
import { errorMessage } from "../../../runtime/error-message.js";
import { Backoff, type BackoffLimits } from "../../../runtime/limits/backoff.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import { every } from "../../../runtime/loops.js";
import type { LeftOutItems } from "../../../sidecar/self/left-out.js";
import type { NodeSelection } from "../choose/node-selection.js";
import type { JobPlacement } from "../job-placement.js";
import type { StopClaims } from "../job/stop-claims.js";
import type { WorkloadMetrics } from "../metrics.js";
import type { PlacementSettings } from "../../placement/settings.js";
import { ClientDisconnects } from "./client-disconnects.js";
import { JobChecks, type JobToMove, type PlacedJob } from "./job-check.js";
import { JobMoves } from "./job-move.js";
import type { Election } from "../../placement/leader/election.js";
import type { LeaderLock } from "../../placement/leader/leader-lock.js";
import type { StuckCounts } from "../../placement/leader/leader-report.js";
import type { PauseReader } from "../../placement/leader/pause.js";
import { isMoveInProgress, isPolicyMove, mayStillRun, needsNewStopTimeout } from "./move-rules.js";
import { JobOverview } from "./job-overview.js";
import { MoveOutcomes, type PlacementOutcomes } from "./placement-outcomes.js";
import { type Deadline, withDeadline } from "../deadline.js";
import { isOutage } from "../../placement/placement-error.js";
import type { PolicyWatch } from "./policy-watch.js";
import { ScaledJobs } from "./scaled-jobs.js";
import { runsOrHasEnded } from "../workload-status.js";

/** Tracks a workload for which no node was found. */
interface NodeSearch {
  backoff: Backoff;
  /** The next attempt is made at this time, on the monotonic clock. */
  retryAtMs: number;
  /** False if the move would only reach a better node. Such a workload does not count as stuck. */
  mustMove: boolean;
  reason: string;
}

/** The state of a workload that must move. A workload without such a state is not being moved. */
type MoveState =
  /** A move is under way, and `done` resolves when it ends. `search` is present if earlier attempts found no node. */
  | { phase: "moving"; done: Promise<void>; search: NodeSearch | undefined }
  /** The last attempt found no node, and the next one waits for its backoff. */
  | { phase: "searching"; search: NodeSearch };

/** What the leader remembers during one term of the election. */
interface LeaderState {
  term: number;
  /** Each workload's own policy. It is absent until the leader has read the jobs. */
  policiesInUse?: readonly (Uint8Array | undefined)[];
  /** True if the nodes were checked against the policies since the workloads were last checked. */
  hasNewPolicyCheck: boolean;
}

const CHECK_INTERVAL_MS = 1_000;
const POLICY_CHECK_INTERVAL_MS = 5_000;
/** The timeout for one check of all workloads, and for one move. */
const OPERATION_TIMEOUT_MS = 30_000;
const MAX_CONCURRENT_MOVES = 16;
const NODE_SEARCH_BACKOFF: BackoffLimits = { initialMs: 2_000, maxMs: 30_000 };
/** A rebalance can be refused for good, and each attempt writes to KV. */
const REBALANCE_BACKOFF: BackoffLimits = { initialMs: 2_000, maxMs: 600_000 };

export interface PlacementLeaderDeps {
  nomad: NomadJobs;
  consul: Pick<ConsulApi, "nodes" | "failedNodes">;
  election: Pick<Election, "term" | "onChange">;
  lock: Pick<LeaderLock, "stillHeld" | "publishBlockedMoves" | "lacksNomad">;
  pause: Pick<PauseReader, "isPaused" | "allowsMoves">;
  placement: JobPlacement;
  stopClaims: Pick<StopClaims, "claim">;
  selection: Pick<NodeSelection, "nomadClientIds">;
  policies: Pick<PolicyWatch, "check" | "resultsFor" | "forget">;
  outcomes: Pick<PlacementOutcomes, "recordRun">;
  /** A job that cannot be checked or moved is reported here. */
  leftOut: Pick<LeftOutItems, "add">;
  /** The leader logs here whether its rounds succeed, which they do not during an outage of Nomad or Consul. */
  health: Pick<HealthLog, "onResult">;
  settings: Pick<PlacementSettings, "nomadDownAfterMs" | "stopOnClientAfterMs">;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  random: () => number;
  metrics: Pick<WorkloadMetrics, "workloadMoved" | "setStuck">;
  logger: Pick<Logger, "debug" | "info" | "warn" | "error">;
}

export class PlacementLeader {
  #leader: LeaderState | undefined;
  /** Keyed by job ID. */
  readonly #moveStates = new Map<string, MoveState>();
  readonly #moveLimit = pLimit(MAX_CONCURRENT_MOVES);
  /** The workloads are checked again after this delay. It is shortened if a waiting workload is due to move sooner. */
  #nextCheckDelayMs = CHECK_INTERVAL_MS;
  /** The promise resolves when something has changed since the last check began. */
  #change = Promise.withResolvers<void>();
  /** A check last found every workload running at this time, on the monotonic clock. */
  #allRanAtMs = -Infinity;
  #lastSeenJobs: readonly PlacedJob[] = [];
  #stuckCounts: StuckCounts | undefined;

  readonly #outcomes: MoveOutcomes;
  readonly #overview: JobOverview;
  readonly #disconnects: ClientDisconnects;
  readonly #checks: JobChecks;
  readonly #moves: JobMoves;
  readonly #scaledJobs: ScaledJobs;

  constructor(private readonly deps: PlacementLeaderDeps) {
    this.#outcomes = new MoveOutcomes(deps.outcomes);
    this.#overview = new JobOverview({
      ...deps,
      onChange: () => this.#change.resolve(),
      onFailure: (id, error) => this.#logJobFailure(id, error),
    });
    this.#disconnects = new ClientDisconnects(deps);
    this.#scaledJobs = new ScaledJobs(deps);
    this.#checks = new JobChecks({
      ...deps,
      disconnects: this.#disconnects,
      livenessOf: (node) => this.#overview.livenessOf(node),
    });
    this.#moves = new JobMoves({
      ...deps,
      checks: this.#checks,
      disconnects: this.#disconnects,
      outcomes: this.#outcomes,
    });
  }

  /** Returns true if this sidecar has just seen, as the leader, that every workload runs which should. */
  get seesAllRunning(): boolean {
    return this.deps.clock.monoMs() - this.#allRanAtMs < 2 * CHECK_INTERVAL_MS;
  }

  /** Returns the jobs of the leader's last successful read. They outlast an outage of Nomad. */
  get lastSeenJobs(): readonly PlacedJob[] {
    return this.#lastSeenJobs;
  }

  /** Returns undefined unless this process leads and has checked the workloads. */
  get stuckCounts(): StuckCounts | undefined {
    return this.#stuckCounts;
  }

  /** Runs until the signal aborts, and then waits for the moves that are under way. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { health, election, clock, logger } = this.deps;
    election.onChange(() => this.#change.resolve());
    const pause = { sleep: (ms: number, until?: AbortSignal) => this.#sleepUntilChange(ms, until) };
    const workloads = every(
      pause,
      () => this.#nextCheckDelayMs,
      (until) => this.#runRound(until),
      { onResult: health.onResult },
    );
    const policies = every(
      clock,
      () => (this.#leader ? POLICY_CHECK_INTERVAL_MS : CHECK_INTERVAL_MS),
      (until) => this.#checkPolicies(until),
      { onResult: (error) => error && logger.debug({ err: error }, "could not check the nodes against the policies") },
    );
    await Promise.all([workloads(signal), policies(signal)]);
    await Promise.all(
      [...this.#moveStates.values()].flatMap((state) => (state.phase === "moving" ? [state.done] : [])),
    );
    this.#clearLeaderState();
  }

  /** Sleeps for `ms`, but wakes early if a job, an allocation or a node changes. */
  async #sleepUntilChange(ms: number, signal?: AbortSignal): Promise<void> {
    const pause = childController(signal);
    await Promise.race([this.#change.promise, this.#disconnects.waitForChange(ms, pause.signal)]);
    pause.abort();
  }

  async #runRound(signal: AbortSignal): Promise<void> {
    const { term } = this.deps.election;
    this.#nextCheckDelayMs = CHECK_INTERVAL_MS;
    this.#change = Promise.withResolvers();
    if (term === undefined || term !== this.#leader?.term) this.#clearLeaderState();
    if (term === undefined) return;
    const leader = (this.#leader ??= { term, hasNewPolicyCheck: false });
    await this.#withTimeout(signal, (deadline) => this.#checkAllWorkloads(leader, deadline, signal));
  }

  async #checkAllWorkloads(leader: LeaderState, deadline: Deadline, signal: AbortSignal): Promise<void> {
    const { clock, lock, pause, metrics } = this.deps;
    const nowMs = clock.nowMs();
    const { ids, placed } = await this.#overview.read(signal);
    this.#lastSeenJobs = placed;
    leader.policiesInUse = placed.map(({ meta }) => meta.policy);
    const checked = placed.map((job) =>
      this.#checks.check(job, deadline).catch((error: unknown) => this.#logJobFailure(job.id, error)),
    );
    const leaving = (await Promise.all(checked)).filter((job) => job !== undefined);
    const toMove = leaving.filter(
      ({ moveDecision }) => moveDecision.state === "move" || needsNewStopTimeout(moveDecision),
    );
    if (placed.length === ids.size && !placed.some((job) => mayBeDown(job, leaving))) this.#allRanAtMs = clock.monoMs();
    this.#checks.retainJobs(ids);
    // A workload that must move does not wait for the backoff of a rebalance that was refused.
    const hasSameNeed = ({ id, moveDecision }: JobToMove) =>
      this.#moveStates.get(id)?.search?.mustMove === (moveDecision.cause !== "rebalance");
    this.#retainSearches(new Set(toMove.filter(hasSameNeed).map(({ id }) => id)));
    this.#outcomes.recordStableMoves(placed, nowMs);

    const ready = toMove.filter(({ id }) => {
      const state = this.#moveStates.get(id);
      return state === undefined || (state.phase === "searching" && clock.monoMs() >= state.search.retryAtMs);
    });
    // The job that has been due longest comes first, so that refused moves do not starve the others.
    const dueAtMs = ({ id }: JobToMove) => this.#moveStates.get(id)?.search?.retryAtMs ?? 0;
    ready.sort((a, b) => dueAtMs(a) - dueAtMs(b));
    const isMoving = ({ id, meta, allocations }: (typeof placed)[number]) =>
      this.#moveStates.get(id)?.phase === "moving" || isMoveInProgress({ placed: meta.placed, allocations, nowMs });
    const underWay = placed.filter(isMoving).length;
    // Running workloads move after those that are down, one at a time, and only after a fresh check of the policies.
    const running =
      leader.hasNewPolicyCheck && !pause.isPaused
        ? ready.filter((job) => isPolicyMove(job.moveDecision) && underWay < this.#maxParallelMoves(job)).slice(0, 1)
        : [];
    leader.hasNewPolicyCheck = false;
    for (const job of [...ready.filter((one) => !isPolicyMove(one.moveDecision)), ...running])
      this.#startMove(job, signal);

    const noNode = [...this.#moveStates].flatMap(([id, { search }]) =>
      search?.mustMove ? [[id, search.reason] as const] : [],
    );
    const mayBeRunning = leaving.filter(({ moveDecision }) => mayStillRun(moveDecision));
    const stuck = leaving.filter(({ moveDecision }) => moveDecision.state === "stuck");
    this.#stuckCounts = { "moved-too-often": stuck.length, "may-live": mayBeRunning.length, "no-node": noNode.length };
    metrics.setStuck(this.#stuckCounts);
    this.#logBlockedMoves(stuck, mayBeRunning);
    await lock.publishBlockedMoves(
      new Map([
        ...noNode,
        ...mayBeRunning.map(
          ({ id, meta }) =>
            [
              id,
              `the Nomad client of ${meta.placed.node} might never stop the old allocation. If the node is dead, purge it from Nomad`,
            ] as const,
        ),
        ...leaving.flatMap(({ id, wait }) => {
          const reason = wait ?? this.#moveStates.get(id)?.search?.reason;
          return reason === undefined ? [] : [[id, reason] as const];
        }),
      ]),
      signal,
    );
    for (const { moveDecision } of leaving)
      if (moveDecision.state === "wait")
        this.#nextCheckDelayMs = Math.min(this.#nextCheckDelayMs, moveDecision.forMs ?? Infinity);
    await this.#scaledJobs.prepare(placed, (id, error) => this.#logJobFailure(id, error), deadline);
  }

  /**
   * Logs each workload that cannot move. It logs once per placement, because a crashing workload can alternate between
   * running and blocked.
   */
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
        "cannot move a workload: the Nomad client of its node might never stop the old allocation " +
          "(before 1.10.2 it stops one at a time). If the node is dead, purge it from Nomad",
      );
  }

  /**
   * Checks the nodes against the policies in use. This has a loop of its own, so that a slow or failing policy delays
   * no failover.
   */
  async #checkPolicies(signal: AbortSignal): Promise<void> {
    const leader = this.#leader;
    if (leader?.policiesInUse === undefined) return;
    await this.deps.policies.check(leader.policiesInUse, signal);
    leader.hasNewPolicyCheck = true;
    this.#change.resolve();
  }

  /** Starts the move in the background, so that a slow or failing move delays no other. */
  #startMove({ id, moveDecision }: JobToMove, signal: AbortSignal): void {
    const currentSearch = () => this.#moveStates.get(id)?.search;
    const done = this.#moveLimit(() =>
      this.#withTimeout(signal, (deadline) => this.#moves.move(id, currentSearch() === undefined, deadline, signal)),
    )
      .catch((error: unknown) => {
        this.#logJobFailure(id, error);
        // An outage needs no backoff: the next check tries again.
        return isOutage(error) ? undefined : errorMessage(error);
      })
      .then((reason) => {
        if (reason === undefined) this.#moveStates.delete(id);
        else this.#scheduleSearch(id, moveDecision.cause !== "rebalance", reason);
      });
    this.#moveStates.set(id, { phase: "moving", done, search: currentSearch() });
  }

  /**
   * Schedules the next search for a node that can run the job. The first reason for the failure is kept, because later
   * reasons differ only in their figures and each change would be a write to KV.
   */
  #scheduleSearch(id: string, mustMove: boolean, newestReason: string): void {
    const { random, clock } = this.deps;
    const { backoff, reason } = this.#moveStates.get(id)?.search ?? {
      backoff: new Backoff(random, mustMove ? NODE_SEARCH_BACKOFF : REBALANCE_BACKOFF),
      reason: newestReason,
    };
    const search = { backoff, retryAtMs: clock.monoMs() + backoff.next(), mustMove, reason };
    this.#moveStates.set(id, { phase: "searching", search });
  }

  /** Stops searching for a node for every job that is not in `jobIds`. A move that is under way continues. */
  #retainSearches(jobIds: ReadonlySet<string>): void {
    for (const [id, state] of this.#moveStates) {
      if (jobIds.has(id)) continue;
      if (state.phase === "moving") state.search = undefined;
      else this.#moveStates.delete(id);
    }
  }

  /** Logs a job's failure once. It skips outages of Nomad or Consul, which are logged for the whole leader loop. */
  #logJobFailure(id: string, error: unknown): undefined {
    if (isOutage(error)) return;
    this.deps.leftOut.add("placement", `job ${id}`, error, { isLogged: true });
    if (this.#checks.shouldLog(id, "failure", errorMessage(error)))
      this.deps.logger.warn({ job: id, err: error }, "could not check or move a workload; the others are not affected");
  }

  /** Returns how many moves may be in progress at once, including this one, if this running workload is to move. */
  #maxParallelMoves({ meta, moveDecision }: JobToMove): number {
    if (moveDecision.cause === "policy") return 1;
    return this.deps.policies.resultsFor(meta.policy)?.targets.targetFor(meta.placed.node)?.rebalance.maxParallel ?? 0;
  }

  #clearLeaderState(): void {
    this.#leader = undefined;
    for (const part of [this.deps.policies, this.#overview, this.#disconnects, this.#checks, this.#outcomes])
      part.forget();
    this.#retainSearches(new Set());
    if (!this.deps.lock.lacksNomad) this.#lastSeenJobs = [];
    // On a follower, the gauge belongs to the watchdog.
    if (this.#stuckCounts !== undefined) this.deps.metrics.setStuck(undefined);
    this.#stuckCounts = undefined;
  }

  #withTimeout<T>(signal: AbortSignal, act: (deadline: Deadline) => Promise<T>): Promise<T> {
    const nowMs = () => this.deps.clock.monoMs();
    return withDeadline(signal, nowMs() + OPERATION_TIMEOUT_MS, nowMs, act, (error, isPastDeadline) =>
      isPastDeadline ? new Error(`not done within ${OPERATION_TIMEOUT_MS / 1_000} s`, { cause: error }) : error,
    );
  }
}

function mayBeDown({ id, count, allocations: [newest] }: PlacedJob, leaving: readonly JobToMove[]): boolean {
  if (count === 0 || runsOrHasEnded(newest)) return false;
  // A failed job that need not move is a batch program that has exited.
  return newest?.clientStatus !== "failed" || leaving.some((job) => job.id === id);
}
