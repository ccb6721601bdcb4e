/** Reads the lock of the placement leader: whether anybody holds it, and what the holder publishes there. */
import type { ConsulApi } from "../../agents/consul/api.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { SignedNotice, WatchdogState } from "../../beacon/records/codecs/watchdog-codec.js";
import { CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import { parseLeaderLock, readHeldLock } from "../placement/leader/leader-lock.js";
import { readLeaderProblem } from "../placement/leader/leader-problem.js";
import { parseLeaderReport } from "../placement/leader/leader-report.js";
import { pauseStatusOf, readPauseEnd } from "../placement/leader/pause.js";
import { dueNotices, readNotices } from "../steering/notices/stored-notices.js";
import { readWrittenPolicies } from "../steering/ranks/policies/written-policies.js";
import { parseRankStatuses } from "../steering/ranks/rank-status.js";
import type { WatchdogMetrics } from "./metrics.js";

/** A hand-over takes a second or two, and Nomad restarts the only controller within this time. */
const HANDOVER_MS = 30_000;

export interface LeaderWatchDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  metrics: WatchdogMetrics;
}

/** The lock is `unused` if it is free and there are no ranks. Since these times, each check has found it vacant. */
type LockState =
  | { is: "unknown" | "unused" }
  | { is: "held"; value: Uint8Array }
  | { is: "vacant"; sinceMs: number; sinceMonoMs: number };

export class LeaderWatch {
  /** The sidecar signs these fields into its state. */
  report: Pick<WatchdogState, "leaderlessSinceMs" | "leaderProblem" | "pause"> = {};
  /** The notices of the last successful read, because a failed one does not show that they have ended. */
  notices: readonly SignedNotice[] = [];
  #lock: LockState = { is: "unknown" };
  /** These include the lost policies, which have no status in the lock. */
  #frozenPolicies: readonly string[] = [];
  #wasPauseUnconfirmed = false;

  constructor(private readonly deps: LeaderWatchDeps) {}

  get isLockUnused(): boolean {
    return this.#lock.is === "unused";
  }

  /** Rejects with ConsulError. `report` is empty then, because an outage of Consul has its own report. */
  async check(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    try {
      const lock = await this.#readLock(datacenter, signal);
      this.#setLock(lock);
      const isOverdue = lock.is === "vacant" && clock.monoMs() - lock.sinceMonoMs >= HANDOVER_MS;
      this.report = omitUndefined({
        leaderlessSinceMs: isOverdue ? lock.sinceMs : undefined,
        leaderProblem: isOverdue ? await readLeaderProblem(consul, datacenter, { signal }) : undefined,
        pause: lock.is === "unused" ? undefined : await this.#readPause(datacenter, lock, signal),
      });
      const stored = lock.is === "unused" ? undefined : (await readNotices(consul, datacenter, { signal })).notices;
      this.notices = stored === undefined ? [] : dueNotices(stored);
      this.#frozenPolicies = stored?.frozenRanks.map(({ policy }) => policy) ?? [];
    } catch (error) {
      this.#forgetLock();
      throw error;
    }
  }

  forget(): void {
    this.#forgetLock();
    this.notices = [];
  }

  #forgetLock(): void {
    this.#setLock({ is: "unknown" });
    this.report = {};
  }

  async #readLock(datacenter: string, signal: AbortSignal): Promise<LockState> {
    const { consul, clock } = this.deps;
    const value = await readHeldLock(consul, datacenter, { signal });
    if (value !== undefined) return { is: "held", value };
    const { names } = await readWrittenPolicies(consul, datacenter, signal);
    if (names.length === 0) return { is: "unused" };
    return this.#lock.is === "vacant"
      ? this.#lock
      : { is: "vacant", sinceMs: clock.nowMs(), sinceMonoMs: clock.monoMs() };
  }

  /** A leader needs a few seconds to confirm, so only the second check in a row reports a pause as unconfirmed. */
  async #readPause(datacenter: string, lock: LockState, signal: AbortSignal): Promise<WatchdogState["pause"]> {
    const { consul, clock } = this.deps;
    const untilMs = await readPauseEnd(consul, datacenter, { signal });
    const pause = pauseStatusOf(untilMs, lock.is === "held" ? lock.value : undefined, clock.nowMs());
    const isUnconfirmed = pause?.isConfirmed === false;
    const mayBeConfirmedSoon = isUnconfirmed && !this.#wasPauseUnconfirmed;
    this.#wasPauseUnconfirmed = isUnconfirmed;
    return mayBeConfirmedSoon ? this.report.pause : pause;
  }

  #setLock(lock: LockState): void {
    const { metrics } = this.deps;
    metrics.placementLockHeld.set(lock.is === "held" || lock.is === "vacant" ? lock.is === "held" : undefined);
    // The gauges are cleared only once, because a placer that leads sets them itself.
    const value = controllersValueOf(lock);
    if (value !== undefined || controllersValueOf(this.#lock) !== undefined) this.#exportGauges(value);
    this.#lock = lock;
  }

  #exportGauges(lockValue: Uint8Array | undefined): void {
    const { clock, metrics } = this.deps;
    const { down = [], stuck, staying = [], moves = [] } = parseLeaderReport(lockValue);
    const frozen = this.#frozenPolicies.map((policy) => ({ policy, problem: "frozen" }));
    const ranks = lockValue === undefined ? [] : [...frozen, ...parseRankStatuses(lockValue)];
    metrics.setDown(down, clock.nowMs());
    metrics.setStuck(stuck);
    metrics.setStaying(staying);
    metrics.setMoves(moves);
    metrics.setRanksCurrent(new Map(ranks.map(({ policy, problem }) => [policy, problem === undefined])));
  }
}

/** Returns the lock's value if a controller holds the lock. */
function controllersValueOf(lock: LockState): Uint8Array | undefined {
  return lock.is === "held" && parseLeaderLock(lock.value)?.node === CONTROLLER_NODE ? lock.value : undefined;
}
