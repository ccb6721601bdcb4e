/**
 * Follows the Consul agent's user events: each event once, and a gap if some may have been missed. Events can be lost,
 * repeated and out of order, so after a gap the caller reads the catalog and KV again. The `consul` package's watch()
 * does not fit: it takes the index for a number that grows, but here it is a hash above 2^53.
 */
import type { ConsulApi, UserEvent } from "../../agents/consul/api.js";
import { BEACON, keyIn } from "../../beacon/records/envelope.js";
import type { Backoff } from "../../runtime/backoff.js";
import type { Clock } from "../../runtime/clock.js";
import { watchBlocking, type Loop } from "../../runtime/loops.js";

/** The last events of all names that a Consul agent keeps (agent/agent.go, eventBuf). */
export const RING_SIZE = 256;
/** IDs that are remembered: about 200 KB. */
const WINDOW = 8 * RING_SIZE;

export interface EventFeedDeps {
  consul: Pick<ConsulApi, "events">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  /** Between failed requests. */
  backoff: Backoff;
  /** Called once for each event of the name, oldest first, also for those from before the start. */
  onEvent: (event: UserEvent) => void;
  /** Of events of the name that were read together, those that `onEvent` gets. Default: all. */
  choose?: (events: readonly UserEvent[]) => readonly UserEvent[];
  /** Events may have been missed. Called before the events of that read. */
  onGap: () => void;
  /** Of a request, or of a handler: its event is not repeated. */
  onError: (error: unknown) => void;
  /** Least time between the starts of two requests. */
  intervalMs: () => number;
}

/** Only events of this name are passed on. All are read, because only the whole ring shows a gap. */
export function eventFeed(
  { consul, clock, backoff, onEvent, choose = (events) => events, onGap, onError, intervalMs }: EventFeedDeps,
  name: string,
): Loop {
  const window = new EventWindow();
  const handle = (handler: () => void) => {
    try {
      handler();
    } catch (error) {
      onError(error);
    }
  };
  return watchBlocking(
    clock,
    intervalMs,
    (options) => consul.events("", options),
    ({ value }) => {
      const { fresh, gap } = window.take(value);
      if (gap) handle(onGap);
      for (const event of choose(fresh.filter((each) => each.name === name))) handle(() => onEvent(event));
    },
    { backoff, onResult: (error) => void (error === undefined || onError(error)) },
  );
}

/**
 * What a sidecar without an audience needs of the events that it read together: all by its own key (in lower-case hex),
 * because another process may have it, and the newest of each other node, which says most of its clock. To verify the
 * rest would be a tenth of all that it does.
 */
export function tellingEvents(events: readonly UserEvent[], own: string): UserEvent[] {
  const keys = events.map(({ payload }) => Buffer.from(keyIn(BEACON, payload) ?? "").toString("hex"));
  return events.filter((_, i) => keys[i] === own || keys.lastIndexOf(keys[i] ?? "") === i);
}

/**
 * Finds what is new in the agent's ring of events, which is always read whole. Events are told apart by ID: their index
 * is a hash, and several can have the same Lamport time.
 *
 *   read n     [ a b c d ]          d is still there in read n+1: nothing was missed
 *   read n+1       [ c d e f ]
 *   read n+2             [ … ]      none of c d e f is there: more than a ring came, or the agent restarted
 */
export class EventWindow {
  /** In the order in which they were last in the ring. */
  readonly #seen = new Set<string>();
  /** IDs of the last read; null before the first. */
  #ring: ReadonlySet<string> | null = null;

  /** `fresh` has the events not seen before, oldest first. The first read has no gap. */
  take(events: readonly UserEvent[]): { fresh: UserEvent[]; gap: boolean } {
    const ring = events.slice(-WINDOW);
    const ids = new Set(ring.map(({ id }) => id));
    const gap = this.#hasMissed(ids);
    this.#ring = ids;
    const fresh: UserEvent[] = [];
    for (const event of ring) {
      // Put back at the end, so that IDs that are still in the ring are forgotten last.
      if (!this.#seen.delete(event.id)) fresh.push(event);
      this.#seen.add(event.id);
    }
    for (const id of this.#seen) {
      if (this.#seen.size <= WINDOW) break;
      this.#seen.delete(id);
    }
    return { fresh, gap };
  }

  #hasMissed(ids: ReadonlySet<string>): boolean {
    if (this.#ring === null) return false;
    if (this.#ring.size === 0) return ids.size >= RING_SIZE;
    for (const id of this.#ring) if (ids.has(id)) return false;
    return true;
  }
}
