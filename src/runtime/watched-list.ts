/**
 * A list of Nomad's or Consul's that is read once, and again only when it has changed: a blocking query always waits
 * for the next change. If a query fails, the list is forgotten. The next caller then reads it anew, and gets the error.
 */
import { childController } from "./child-signal.js";
import type { Clock } from "./clock.js";
import { every } from "./loops.js";

/** With `index` it waits for a change, for `waitMs` at most. */
export type BlockingQuery<T> = (options: {
  signal: AbortSignal;
  index?: string;
  waitMs?: number;
}) => Promise<{ value: T; index: string }>;

/**
 * After this time a query returns the list again. It is far below the 10 minutes that both allow, to notice half-open
 * connections.
 */
const WAIT_MS = 60_000;
/** Between two reads, however often the list changes. */
const APART_MS = 1_000;

export class WatchedList<T> {
  #held: { value: T; index: string } | undefined;
  #following: AbortController | undefined;

  constructor(
    private readonly ask: BlockingQuery<T>,
    private readonly clock: Pick<Clock, "sleep">,
    private readonly onChange: () => void,
  ) {}

  /** The list as it is now. It is followed until the signal aborts, or until it is forgotten. Rejects as `ask` does. */
  async read(signal: AbortSignal): Promise<T> {
    if (this.#held !== undefined) return this.#held.value;
    const { value } = (this.#held = await this.ask({ signal }));
    this.#following?.abort(); // that of another first read, which was under way at the same time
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
