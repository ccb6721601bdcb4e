/**
 * Runs the election of the placement leader: it takes and renews the leader lock, and releases it at shutdown. The
 * leader's work is done in other loops, so a Nomad that hangs cannot make the session expire.
 */
import type { Clock } from "../../../runtime/clock.js";
import { every, type Loop } from "../../../runtime/loops.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import type { PlacementMetrics } from "../metrics.js";
import type { LeaderLock } from "./leader-lock.js";

const HOLD_INTERVAL_MS = 1_000;
const RELEASE_TIMEOUT_MS = 2_000;

export interface ElectionDeps {
  lock: Pick<LeaderLock, "hold" | "release" | "acquisitions">;
  clock: Pick<Clock, "sleep">;
  health: Pick<HealthLog, "onResult">;
  metrics: Pick<PlacementMetrics, "placementLeader">;
}

export class Election {
  #term: number | undefined;
  readonly #listeners: (() => void)[] = [];
  readonly #workBeforeRelease: Promise<void>[] = [];

  constructor(private readonly deps: ElectionDeps) {}

  /**
   * Returns true if this process held the lock at Consul's last answer. The value outlasts run(), because the shutdown
   * needs it to make nodes eligible again. Before a change, ask `LeaderLock.stillHeld()` too.
   */
  get isLeading(): boolean {
    return this.#term !== undefined;
  }

  /** Returns undefined in a follower. If the number has changed, another process may have led in the meantime. */
  get term(): number | undefined {
    return this.#term;
  }

  /** Calls the listener whenever this process wins or loses the lock. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Wraps a loop, so that the shutdown releases the lock only after that loop has ended. */
  releaseAfter(loop: Loop): Loop {
    return (signal) => {
      const running = loop(signal);
      this.#workBeforeRelease.push(running);
      return running;
    };
  }

  /** Runs until the signal aborts, and then releases the lock. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { lock, clock, health, metrics } = this.deps;
    // The alert for a missing leader needs a sample, also from a sidecar that cannot ask for the lock.
    metrics.placementLeader.set(false);
    await every(clock, HOLD_INTERVAL_MS, (until) => this.#hold(until), health)(signal);
    await Promise.allSettled(this.#workBeforeRelease);
    // If this fails, the session's TTL releases the lock.
    await lock.release(AbortSignal.timeout(RELEASE_TIMEOUT_MS)).catch(() => {});
  }

  async #hold(signal: AbortSignal): Promise<void> {
    const { lock, metrics } = this.deps;
    const isHeld = await lock.hold(signal).catch((error: unknown) => {
      metrics.placementLeader.set(false);
      throw error;
    });
    metrics.placementLeader.set(isHeld);
    const before = this.#term;
    this.#term = isHeld ? lock.acquisitions : undefined;
    if (this.#term !== before) for (const listener of this.#listeners) listener();
  }
}
