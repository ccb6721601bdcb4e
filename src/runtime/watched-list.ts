/**
 * Caches a list from Nomad or Consul and keeps it current with a blocking query. If that query fails, the cache is
 * cleared, so the next caller queries the agent itself and gets the error.
 */
import { childController } from "./child-signal.js";
import type { Clock } from "./clock.js";
import { every } from "./loops.js";

/** If `index` is set, the query waits at most `waitMs` for a change. */
export type BlockingQuery<T> = (options: {
  signal: AbortSignal;
  index?: string;
  waitMs?: number;
}) => Promise<{ value: T; index: string }>;

/** The wait is far below the 10 minutes that Consul and Nomad allow, so that a half-open connection is noticed. */
const WAIT_MS = 60_000;
/** This pause limits the query rate if the list changes often. */
const APART_MS = 1_000;

export class WatchedList<T> {
  #held: { value: T; index: string } | undefined;
  #following: AbortController | undefined;

  constructor(
    private readonly ask: BlockingQuery<T>,
    private readonly clock: Pick<Clock, "sleep">,
    private readonly onChange: () => void,
  ) {}

  /**
   * Returns the cached list. If there is none, it queries the agent, rejects if that fails, and otherwise watches the
   * list until the signal aborts or `forget` is called.
   */
  async read(signal: AbortSignal): Promise<T> {
    if (this.#held !== undefined) return this.#held.value;
    const { value } = (this.#held = await this.ask({ signal }));
    this.#following?.abort(); // A concurrent first read may already have started a watch.
    this.#following = childController(signal);
    void this.#follow(this.#following.signal);
    return value;
  }

  forget(): void {
    this.#following?.abort();
    this.#following = undefined;
    this.#held = undefined;
  }

  /** Never rejects. */
  async #follow(signal: AbortSignal): Promise<void> {
    const turn = async (): Promise<void> => {
      const { index = "" } = this.#held ?? {};
      const read = await this.ask({ signal, index, waitMs: WAIT_MS }).catch(() => undefined);
      if (signal.aborted || read?.index === index) return;
      if (read === undefined) this.forget();
      else this.#held = read;
      this.onChange();
    };
    await this.clock.sleep(APART_MS, signal);
    await every(this.clock, APART_MS, turn)(signal);
  }
}
