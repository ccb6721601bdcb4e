/**
 * Judges Consul by the writes to KV that the sidecar makes anyway. A leader that cannot commit, as with full disks,
 * still serves every read.
 */
import { type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";

type KvWrites = Pick<ConsulApi, "kvPut" | "kvDelete" | "kvTxn">;

/** A slow disk or a new leader holds writes up for less. */
const MIN_OUTAGE_MS = 120_000;
/** Any other error is about the token, the request or the way to the leader, and says nothing about Raft. */
const UNCOMMITTED: readonly ConsulError["code"][] = ["timeout", "server", "rate-limited"];

export class WriteHealth {
  /** Consul last accepted a write that began at this Unix time. */
  wroteAtMs: number | undefined;
  /** No write has succeeded between these monotonic times. `sinceMs` is the first of them as Unix time. */
  #failures: { sinceMs: number; firstMs: number; lastMs: number } | undefined;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "monoMs">) {}

  get isFailing(): boolean {
    return this.#failures !== undefined;
  }

  /** Returns since when the writes have failed, once that has lasted long enough to be an outage. */
  get outage(): { sinceMs: number; forMs: number } | undefined {
    if (this.#failures === undefined) return undefined;
    const { sinceMs, firstMs, lastMs } = this.#failures;
    return lastMs - firstMs < MIN_OUTAGE_MS ? undefined : { sinceMs, forMs: Math.round(this.clock.monoMs() - firstMs) };
  }

  /** Drops the failures so far. Call it if something else explains them, such as the lack of a leader. */
  reset(): void {
    this.#failures = undefined;
  }

  /** Returns the same client, whose writes are observed. */
  observing<Consul extends KvWrites>(consul: Consul): Consul {
    const writes: KvWrites = {
      kvPut: (...args) => this.#observe(consul.kvPut(...args)),
      kvDelete: (...args) => this.#observe(consul.kvDelete(...args)),
      kvTxn: (operations, options) =>
        // An empty transaction does not reach Raft.
        operations.length === 0 ? consul.kvTxn(operations, options) : this.#observe(consul.kvTxn(operations, options)),
    };
    return { ...consul, ...writes };
  }

  async #observe<T>(write: Promise<T>): Promise<T> {
    const { clock } = this;
    const start = { sinceMs: clock.nowMs(), firstMs: clock.monoMs() };
    try {
      const result = await write;
      this.wroteAtMs = start.sinceMs;
      this.reset();
      return result;
    } catch (error) {
      if (error instanceof ConsulError && UNCOMMITTED.includes(error.code))
        this.#failures = { ...(this.#failures ?? start), lastMs: clock.monoMs() };
      throw error;
    }
  }
}
