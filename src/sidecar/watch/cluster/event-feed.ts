/**
 * Watches the Consul agent's user events. It delivers each event once, and reports a gap if some may have been missed,
 * so that the caller can reread the catalog and KV.
 *
 * The `consul` package's watch() cannot be used: it expects a growing index, but this one is a hash above 2^53.
 */
import type { ConsulApi, UserEvent } from "../../../agents/consul/api.js";
import { BEACON, readUnverifiedKey } from "../../../beacon/records/envelope.js";
import type { Backoff } from "../../../runtime/limits/backoff.js";
import type { Clock } from "../../../runtime/clock.js";
import { watchBlocking, type Loop } from "../../../runtime/loops.js";

/** A Consul agent keeps this many events of all names in a ring buffer (agent/agent.go, eventBuf). */
export const AGENT_EVENT_BUFFER_SIZE = 256;
/** The feed remembers this many event IDs to detect repeats, which takes about 200 kB. */
const MAX_SEEN_IDS = 8 * AGENT_EVENT_BUFFER_SIZE;

export interface EventFeedDeps {
  consul: Pick<ConsulApi, "events">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  /** The backoff delays the retry of a failed request. */
  backoff: Backoff;
  /** This handler gets each event once, oldest first, including those that the agent buffered before the start. */
  onEvent: (event: UserEvent) => void;
  /** Selects which new events of one read are passed to `onEvent`. By default all are. */
  choose?: (events: readonly UserEvent[]) => readonly UserEvent[];
  /** This handler runs if events may have been missed, before the events of that read are delivered. */
  onGap: () => void;
  /** This handler gets the errors of requests and of the other handlers. A failed event is not delivered again. */
  onError: (error: unknown) => void;
  /** Returns the minimum time between the starts of two requests. */
  intervalMs: () => number;
}

/**
 * Returns a loop that delivers the user events with this name. It reads the events of all names, because only the
 * agent's whole ring buffer shows whether some were missed.
 */
export function eventFeed(
  { consul, clock, backoff, onEvent, choose = (events) => events, onGap, onError, intervalMs }: EventFeedDeps,
  name: string,
): Loop {
  const window = new EventDeduplicator();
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
    {
      backoff,
      onResult: (error) => {
        if (error !== undefined) onError(error);
      },
    },
  );
}

/**
 * Selects the events that matter while the whole cluster is not watched. Those are all events signed with this node's
 * key (`own`, in lower-case hex), to detect a duplicate process, and the newest event of each other key, to check that
 * node's clock. Verifying the rest would be a tenth of the sidecar's work.
 */
export function ownAndNewestEvents(events: readonly UserEvent[], own: string): UserEvent[] {
  const keys = events.map(({ payload }) => Buffer.from(readUnverifiedKey(BEACON, payload) ?? "").toString("hex"));
  return events.filter((_, i) => keys[i] === own || keys.lastIndexOf(keys[i] ?? "") === i);
}

/**
 * Finds the new events in the agent's ring buffer, which is always read whole. Events are identified by ID, because
 * their index is a hash and several can have the same Lamport time.
 *
 *   read n     [ a b c d ]          read n+1 overlaps this one, so nothing was missed
 *   read n+1       [ c d e f ]
 *   read n+2             [ … ]      no overlap is a gap: the ring overflowed, or the agent restarted
 */
export class EventDeduplicator {
  /** Event IDs, with the most recently seen one last. */
  readonly #seenIds = new Set<string>();
  /** The IDs of the last read. It is null before the first read. */
  #idsOfLastRead: ReadonlySet<string> | null = null;

  /**
   * Returns the events that were not seen before, oldest first. `gap` is true if events might have been missed since
   * the previous read, and is false on the first read.
   */
  take(events: readonly UserEvent[]): { fresh: UserEvent[]; gap: boolean } {
    const ring = events.slice(-MAX_SEEN_IDS);
    const ids = new Set(ring.map(({ id }) => id));
    const gap = this.#mayHaveMissedEvents(ids);
    this.#idsOfLastRead = ids;
    const fresh: UserEvent[] = [];
    for (const event of ring) {
      // The ID moves to the end, so that IDs that are still in the ring are evicted last.
      if (!this.#seenIds.delete(event.id)) fresh.push(event);
      this.#seenIds.add(event.id);
    }
    for (const id of this.#seenIds) {
      if (this.#seenIds.size <= MAX_SEEN_IDS) break;
      this.#seenIds.delete(id);
    }
    return { fresh, gap };
  }

  #mayHaveMissedEvents(ids: ReadonlySet<string>): boolean {
    if (this.#idsOfLastRead === null) return false;
    if (this.#idsOfLastRead.size === 0) return ids.size >= AGENT_EVENT_BUFFER_SIZE;
    for (const id of this.#idsOfLastRead) if (ids.has(id)) return false;
    return true;
  }
}
