/** Models one allocation on its Nomad client: whether it really serves, and what Nomad reports about it. */
import { type JobSpec, MINUTE_MS } from "./generate.js";

const SETUP_MS = 3_000;
/** A crashing task runs for this long each time. */
const CRASH_AFTER_MS = 20_000;
/** These are Nomad's defaults for a service job. */
const RESTART = { attempts: 2, delayMs: 15_000 };
export const MIGRATE = { minHealthyTimeMs: 10_000, healthyDeadlineMs: 5 * MINUTE_MS };
/** A check shows a failure this much later. */
export const CHECK_INTERVAL_MS = 3_000;

export interface Placement {
  id: string;
  job: JobSpec;
  /** The number in the allocation's name, which its replacement inherits. */
  index: number;
  client: number;
  version: number;
  createdAtMs: number;
  previous: Allocation | undefined;
  /** A deployment judges by the `update` block. Other replacements are judged by the `migrate` block. */
  healthRule: typeof MIGRATE;
}

export class Allocation {
  status: "pending" | "running" | "failed" | "complete" | "lost" = "pending";
  isStopped = false;
  /** Scaling changes the version in place. */
  version: number;
  next: Allocation | undefined;
  /** Nomad sets `DeploymentStatus.Healthy` once, and never changes it. */
  isMarkedHealthy: boolean | undefined;
  readonly mainTask = { isRunning: false, restarts: 0, startedAtMs: -Infinity, exitedAtMs: -Infinity };
  modifiedAtMs: number;
  failedAtMs: number | undefined;
  /** The main task first crashed, or failed to start, at this time. */
  firstExitAtMs: number | undefined;
  firstServedAtMs: number | undefined;
  lastServedAtMs = -Infinity;
  #servesSinceMs: number | undefined;

  constructor(readonly placed: Placement) {
    this.version = placed.version;
    this.modifiedAtMs = placed.createdAtMs;
  }

  get isLive(): boolean {
    return this.status === "pending" || this.status === "running";
  }

  get serves(): boolean {
    return this.isLive && this.#servesSinceMs !== undefined;
  }

  /** Returns the clients on which this allocation and its predecessors have failed in a row, the newest first. */
  get failedOn(): number[] {
    return this.status === "failed" ? [this.placed.client, ...(this.placed.previous?.failedOn ?? [])] : [];
  }

  get label(): string {
    const { id, job, index, client } = this.placed;
    return `${job.id}[${index}] ${id.slice(0, 8)} on node-${client + 1}`;
  }

  passesCheck(nowMs: number): boolean {
    return nowMs - this.lastServedAtMs < CHECK_INTERVAL_MS;
  }

  stop(nowMs: number, status: "complete" | "lost" = "complete"): void {
    if (this.isLive) this.status = status;
    this.isStopped = true;
    this.modifiedAtMs = nowMs;
  }

  advance(nowMs: number, faults: { cannotStart: boolean; crashes: boolean; failsChecks: boolean }): void {
    const { mainTask: task, placed } = this;
    if (nowMs - placed.createdAtMs < SETUP_MS) return;
    if (task.startedAtMs === -Infinity && faults.cannotStart) return this.#fail(nowMs);
    if (task.isRunning && faults.crashes && nowMs - task.startedAtMs >= CRASH_AFTER_MS) {
      this.firstExitAtMs ??= nowMs;
      if (placed.job.restartMode === "fail" && task.restarts >= RESTART.attempts) return this.#fail(nowMs);
      Object.assign(task, { isRunning: false, restarts: task.restarts + 1, exitedAtMs: nowMs });
    } else if (!task.isRunning && nowMs - task.exitedAtMs >= RESTART.delayMs) {
      Object.assign(task, { isRunning: true, startedAtMs: nowMs });
    }
    // Nomad calls an allocation running while any of its tasks runs.
    this.status = task.isRunning || placed.job.hasOtherTasks ? "running" : "pending";
    if (task.isRunning && nowMs - task.startedAtMs >= placed.job.startupMs && !faults.failsChecks) {
      this.#servesSinceMs ??= nowMs;
      this.firstServedAtMs ??= nowMs;
      this.lastServedAtMs = nowMs;
    } else this.#servesSinceMs = undefined;
    if (nowMs - (this.#servesSinceMs ?? nowMs) >= placed.healthRule.minHealthyTimeMs) this.isMarkedHealthy ??= true;
    if (nowMs - placed.createdAtMs >= placed.healthRule.healthyDeadlineMs) this.isMarkedHealthy ??= false;
  }

  #fail(nowMs: number): void {
    this.status = "failed";
    this.failedAtMs = nowMs;
    this.firstExitAtMs ??= nowMs;
    this.modifiedAtMs = nowMs;
    this.isMarkedHealthy ??= false;
  }
}
