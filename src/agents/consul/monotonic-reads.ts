/**
 * Keeps stale reads from going back in time. A restarted server responds while it replays its Raft log, and then shows
 * the cluster as it was long ago. If the index of a query falls, the leader is asked instead. Its index counts even if
 * it is lower too, as after the restore of a snapshot.
 */

export interface IndexedResponse<T> {
  result: T;
  /** 0 if the response has none. */
  index: number;
  isLeaderless: boolean;
}

/** Many queries name a node, so an autoscaler adds new ones without end. */
export const MAX_REMEMBERED_QUERIES = 4_096;

export class MonotonicReads {
  /** The newest index of each query, in LRU order. */
  readonly #indexes = new Map<string, number>();

  /** Resolves with the result of a stale read, or with the leader's. Rejects as `send` does. */
  async read<T>(query: string, send: (consistency: "stale" | "consistent") => Promise<IndexedResponse<T>>): Promise<T> {
    const known = this.#indexes.get(query) ?? 0;
    const stale = await send("stale");
    // Without a leader, the stale response is all that there is.
    if (stale.index >= known || stale.isLeaderless) {
      this.#remember(query, Math.max(stale.index, this.#indexes.get(query) ?? 0));
      return stale.result;
    }
    // The restarted server can be the leader, and only a consistent read waits for the end of its replay.
    const { result, index } = await send("consistent");
    this.#remember(query, index);
    return result;
  }

  #remember(query: string, index: number): void {
    this.#indexes.delete(query);
    this.#indexes.set(query, index);
    const [oldest = ""] = this.#indexes.keys();
    if (this.#indexes.size > MAX_REMEMBERED_QUERIES) this.#indexes.delete(oldest);
  }
}
