/**
 * Caches a list from Nomad or Consul and keeps it current with a blocking query. If that query fails, the cache is
 * cleared, so the next caller queries the agent itself and gets the error.
 */
import { childController } from "./child-signal.js";
import type { Clock } from "./clock.js";
import { BLOCKING_QUERY_WAIT_MS, type BlockingQueryOptions, every } from "./loops.js";

export type BlockingQuery<T> = (options: BlockingQueryOptions) => Promise<{ value: T; index: string }>;

/** This pause limits the query rate if the list changes often. */
const MIN_QUERY_INTERVAL_MS = 1_000;
const PAUSE_PER_NODE_MS = 30;

export interface WatchTiming<T> {
  waitMs?: number;
  /** Returns the pause before the next blocking query. */
  pauseMs?: (value: T) => number;
}

/**
 * Returns the pause for a watch of Consul's nodes. Consul resends that list after a change of any service, which in a
 * large cluster means all the time.
 */
export function nodeListPauseMs(nodes: readonly unknown[]): number {
  return Math.max(MIN_QUERY_INTERVAL_MS, nodes.length * PAUSE_PER_NODE_MS);
}

export class BlockingQueryCache<T> {
  #cached: { value: T; index: string } | undefined;
  #watchController: AbortController | undefined;

  constructor(
    private readonly query: BlockingQuery<T>,
    private readonly clock: Pick<Clock, "sleep">,
    private readonly onChange: () => void,
    private readonly timing: WatchTiming<T> = {},
  ) {}

  /**
   * Returns the cached list. If there is none, it queries the agent, rejects if that fails, and otherwise watches the
   * list until the signal aborts or `forget` is called.
   */
  async read(signal: AbortSignal): Promise<T> {
    if (this.#cached !== undefined) return this.#cached.value;
    const { value } = (this.#cached = await this.query({ signal }));
    this.#watchController?.abort(); // A concurrent first read may already have started a watch.
    this.#watchController = childController(signal);
    void this.#watch(this.#watchController.signal);
    return value;
  }

  forget(): void {
    this.#watchController?.abort();
    this.#watchController = undefined;
    this.#cached = undefined;
  }

  /** Never rejects. */
  async #watch(signal: AbortSignal): Promise<void> {
    const { waitMs = BLOCKING_QUERY_WAIT_MS } = this.timing;
    const pauseMs = () => (this.#cached && this.timing.pauseMs?.(this.#cached.value)) ?? MIN_QUERY_INTERVAL_MS;
    const queryOnce = async (): Promise<void> => {
      const { index = "" } = this.#cached ?? {};
      const read = await this.query({ signal, index, waitMs }).catch(() => undefined);
      if (signal.aborted) return;
      // A response with the same index counts too, because Nomad's garbage collection need not change the index.
      if (read === undefined) this.forget();
      else this.#cached = read;
      if (read?.index !== index) this.onChange();
    };
    await this.clock.sleep(pauseMs(), signal);
    await every(this.clock, pauseMs, queryOnce)(signal);
  }
}
