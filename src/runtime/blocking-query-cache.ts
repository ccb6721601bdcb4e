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

export class BlockingQueryCache<T> {
  #cached: { value: T; index: string } | undefined;
  #watchController: AbortController | undefined;

  constructor(
    private readonly query: BlockingQuery<T>,
    private readonly clock: Pick<Clock, "sleep">,
    private readonly onChange: () => void,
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
    const queryOnce = async (): Promise<void> => {
      const { index = "" } = this.#cached ?? {};
      const read = await this.query({ signal, index, waitMs: BLOCKING_QUERY_WAIT_MS }).catch(() => undefined);
      if (signal.aborted || read?.index === index) return;
      if (read === undefined) this.forget();
      else this.#cached = read;
      this.onChange();
    };
    await this.clock.sleep(MIN_QUERY_INTERVAL_MS, signal);
    await every(this.clock, MIN_QUERY_INTERVAL_MS, queryOnce)(signal);
  }
}
