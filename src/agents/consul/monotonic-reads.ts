/**
 * Keeps the stale reads of one list from going back in time. A restarted server responds while it replays its Raft log,
 * and then shows nodes as they were long ago. If the index falls, the leader is asked instead. Its index counts even if
 * it is lower too, as after the restore of a snapshot.
 */
import type { ReadOptions, ReadResult } from "./api.js";
import { NO_BLOCKING_INDEX } from "./complete-read.js";

/** Without a leader, Consul holds a read for 7 s. The stale response is then all that there is. */
const LEADER_TIMEOUT_MS = 2_000;

export class MonotonicReads<T> {
  #index = 0;

  constructor(private readonly read: (options: ReadOptions) => Promise<ReadResult<T>>) {}

  /** Resolves with the response to a stale read that has just begun, or with the leader's. Rejects as `reading` does. */
  async confirm(reading: Promise<ReadResult<T>>, signal: AbortSignal): Promise<ReadResult<T>> {
    const known = this.#index;
    const stale = await reading;
    const isBehind = stale.index !== NO_BLOCKING_INDEX && Number(stale.index) < known;
    const options = { consistency: "default", timeoutMs: LEADER_TIMEOUT_MS, signal } as const;
    const result = isBehind ? await this.read(options).catch(() => stale) : stale;
    this.#index = Number(result.index);
    return result;
  }
}
