/** Models one allocation on its Nomad client: whether it really works, and what Nomad reports about it. */
import { type GroupSpec, MINUTE_MS } from "./generate.js";

const SETUP_MS = 3_000;
/** A crashing task runs for this long each time. */
const CRASH_AFTER_MS = 20_000;
/** A template restarts a task after this uptime. The task takes a while to exit, and then starts without a delay. */
const ORDERED_RESTART = { afterMs: 8_000, exitsAfterMs: 5_000 };
const KEPT_EVENTS = 10;
/** Nomad's defaults for a service job. */
const RESTART = { attempts: 2, delayMs: 15_000 };
export const MIGRATE = { minHealthyTimeMs: 10_000, healthyDeadlineMs: 5 * MINUTE_MS };
/** A check shows a failure this much later. */
export const CHECK_INTERVAL_MS = 3_000;

export interface Placement {
  id: string;
  group: GroupSpec;
  /** The number in the allocation's name, which its replacement inherits. */
  index: number;
  client: number;
  clientId: string;
  version: number;
  createdAtMs: number;
  previous: Allocation | undefined;
  /** A deployment judges by the `update` block. Other replacements are judged by the `migrate` block. */
  healthRule: typeof MIGRATE;
}

interface AllocationFaults {
  /** True if the client reports nothing, so that Nomad goes on showing the last state. */
  isOnDeadNode: boolean;
  cannotStart: boolean;
  crashes: boolean;
  failsChecks: boolean;
  hasBrokenProxy: boolean;
  isToldToRestart: boolean;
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
  events: readonly { type: string; message: string; atMs: number }[] = [];
  /** The time at which the running main task was told to restart. */
  signaledAtMs: number | undefined;
  modifiedAtMs: number;
  failedAtMs: number | undefined;
  /** The main task first crashed, or failed to start, at this time. */
  firstExitAtMs: number | undefined;
  firstHealthyAtMs: number | undefined;
  lastHealthyAtMs = -Infinity;
  #healthySinceMs: number | undefined;
  #readyAtMs = -Infinity;
  #proxyListenedAtMs = -Infinity;
  #nextStartAtMs = 0;
  #crashes = 0;

  constructor(readonly placed: Placement) {
    this.version = placed.version;
    this.modifiedAtMs = placed.createdAtMs;
  }

  get isLive(): boolean {
    return this.status === "pending" || this.status === "running";
  }

  /** Judges as a deployment does, which respects `on_update`. registry.ts says what a caller gets. */
  get isHealthy(): boolean {
    return this.isLive && this.#healthySinceMs !== undefined;
  }

  /** Returns the clients on which this allocation and its predecessors have failed in a row, the newest first. */
  get failedOn(): number[] {
    return this.status === "failed" ? [this.placed.client, ...(this.placed.previous?.failedOn ?? [])] : [];
  }

  get label(): string {
    const { id, group, index, client } = this.placed;
    return `${group.job.id}.${group.name}[${index}] ${id.slice(0, 8)} on node-${client + 1}`;
  }

  passesCheck(nowMs: number): boolean {
    return nowMs - this.#readyAtMs < CHECK_INTERVAL_MS;
  }

  passesProxyCheck(nowMs: number): boolean {
    return nowMs - this.#proxyListenedAtMs < CHECK_INTERVAL_MS;
  }

  stop(nowMs: number, status: "complete" | "lost" = "complete"): void {
    if (this.isLive) this.status = status;
    this.isStopped = true;
    this.modifiedAtMs = nowMs;
  }

  advance(nowMs: number, faults: AllocationFaults): void {
    const { mainTask: task, placed } = this;
    if (faults.isOnDeadNode) this.#healthySinceMs = undefined;
    if (faults.isOnDeadNode || nowMs - placed.createdAtMs < SETUP_MS) return;
    if (task.startedAtMs === -Infinity && faults.cannotStart) return this.#fail(nowMs);
    this.#runMainTask(nowMs, faults);
    if (!this.isLive) return;
    const { hasOtherTasks, hasProxy, hasStandbys, serviceIn, startupMs, onUpdate } = placed.group;
    // Nomad calls an allocation running while any of its tasks runs.
    this.status = task.isRunning || hasOtherTasks || hasProxy || serviceIn === "poststart" ? "running" : "pending";
    const isStandby = hasStandbys && placed.index > 0;
    const isReady = task.isRunning && nowMs - task.startedAtMs >= startupMs && !faults.failsChecks && !isStandby;
    if (isReady) this.#readyAtMs = nowMs;
    if (!faults.hasBrokenProxy) this.#proxyListenedAtMs = nowMs;
    if ((onUpdate === "ignore" ? task.isRunning : isReady) && !faults.hasBrokenProxy) {
      this.#healthySinceMs ??= nowMs;
      this.firstHealthyAtMs ??= nowMs;
      this.lastHealthyAtMs = nowMs;
    } else this.#healthySinceMs = undefined;
    if (nowMs - (this.#healthySinceMs ?? nowMs) >= placed.healthRule.minHealthyTimeMs) this.isMarkedHealthy ??= true;
    if (nowMs - placed.createdAtMs >= placed.healthRule.healthyDeadlineMs) this.isMarkedHealthy ??= false;
  }

  #runMainTask(nowMs: number, { crashes, isToldToRestart }: AllocationFaults): void {
    const { mainTask: task, placed } = this;
    const uptimeMs = nowMs - task.startedAtMs;
    if (!task.isRunning) {
      if (nowMs < this.#nextStartAtMs) return;
      Object.assign(task, { isRunning: true, startedAtMs: nowMs });
      this.#emit(nowMs, "Started");
    } else if (this.signaledAtMs !== undefined) {
      if (nowMs - this.signaledAtMs >= ORDERED_RESTART.exitsAfterMs) this.#restart(nowMs, 0);
    } else if (crashes && uptimeMs >= CRASH_AFTER_MS) {
      this.firstExitAtMs ??= nowMs;
      if (placed.group.restartMode === "fail" && this.#crashes++ >= RESTART.attempts) return this.#fail(nowMs);
      if (placed.group.hasCheckRestart) this.#emit(nowMs, "Restart Signaled", 'healthcheck: check "ready" unhealthy');
      this.#restart(nowMs, RESTART.delayMs);
    } else if (isToldToRestart && task.restarts === 0 && uptimeMs >= ORDERED_RESTART.afterMs) {
      this.signaledAtMs = nowMs;
      this.#emit(nowMs, "Restart Signaled", "Template with change_mode restart re-rendered");
    }
  }

  #restart(nowMs: number, delayMs: number): void {
    Object.assign(this.mainTask, { isRunning: false, restarts: this.mainTask.restarts + 1, exitedAtMs: nowMs });
    this.signaledAtMs = undefined;
    this.#nextStartAtMs = nowMs + delayMs;
    this.#emit(nowMs, "Terminated");
    this.#emit(nowMs, "Restarting");
  }

  #emit(atMs: number, type: string, message = ""): void {
    this.events = [...this.events, { type, message, atMs }].slice(-KEPT_EVENTS);
  }

  #fail(nowMs: number): void {
    this.status = "failed";
    this.failedAtMs = nowMs;
    this.firstExitAtMs ??= nowMs;
    this.modifiedAtMs = nowMs;
    this.isMarkedHealthy ??= false;
  }
}
