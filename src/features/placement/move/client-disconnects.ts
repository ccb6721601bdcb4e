/**
 * How long Nomad has not reached a client, at least. A client that has lost the servers stops exclusive copies by
 * itself after a set time (client-stops.ts), and this is how much of that time has certainly passed. The client starts
 * it again at each heartbeat and at each allocation with such a setting that it is given (Nomad 1.10.5,
 * client/heartbeatstop.go). Nomad's servers do not say when the last heartbeat was. But they report a node as down only
 * after a minimum time, and they record when they did and when each allocation was made.
 */
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import { unless } from "../../../agents/agent-error.js";
import type { Budget, Parts } from "../parts.js";
import { ownStopMs } from "../job/client-stops.js";

export interface Disconnect {
  forMs: number;
  version: string;
  /** After how long the client stops each allocation that it was given, including those that have ended. */
  timesMs: readonly number[];
}

interface Known extends Omit<Disconnect, "forMs"> {
  timesMs: number[];
  changedAtMs: number;
  sinceMs: number;
  beforeMs: number;
}

/** Nomad reports `disconnected` instead of `down` if a job on the node has `lost_after`. */
const DOWN: ReadonlySet<string> = new Set(["down", "disconnected"]);

/** Nodes that are watched for a change. With more of them, the others' changes are seen at the next check. */
const MAX_WATCHED = 16;

/**
 * Assumed for a client that was removed from Nomad, by an operator or after a day: from this version on, a client stops
 * all its copies.
 */
const REMOVED = "1.10.2";

export class ClientDisconnects {
  /**
   * By Nomad node ID: when this status was first seen, on the monotonic clock, and how much time had certainly passed
   * by then.
   */
  readonly #down = new Map<string, Known>();

  /** By Nomad node ID: clients that Nomad reaches, and the index of that answer. */
  readonly #up = new Map<string, string>();

  /** By Nomad node ID: a node with many workloads is read once for all of them. */
  readonly #asked = new Map<string, Promise<Disconnect | undefined>>();

  constructor(private readonly deps: Pick<Parts, "nomad" | "clock" | "settings">) {}

  /** Undefined: Nomad reaches the client. Rejects with NomadError. */
  of(nodeId: string, budget: Budget): Promise<Disconnect | undefined> {
    const answer = this.#asked.get(nodeId) ?? this.#read(nodeId, budget).finally(() => void this.#asked.delete(nodeId));
    this.#asked.set(nodeId, answer);
    return answer;
  }

  async #read(nodeId: string, budget: Budget): Promise<Disconnect | undefined> {
    const { nomad, clock, settings } = this.deps;
    const client = await unless("not-found", nomad.node(nodeId, budget));
    // What was known of a removed client still holds: if Nomad had reached it since, it would be listed again.
    if (client === undefined) {
      const known = this.#down.get(nodeId) ?? {
        changedAtMs: -Infinity,
        sinceMs: clock.monoMs(),
        beforeMs: 0,
        version: REMOVED,
        timesMs: [0],
      };
      this.#down.set(nodeId, known);
      return disconnectSince({ ...known, version: REMOVED }, clock);
    }
    const { status, statusChangedAtMs, index, attributes } = client;
    if (!DOWN.has(status)) {
      this.#down.delete(nodeId);
      this.#up.set(nodeId, index);
      return undefined;
    }
    this.#up.delete(nodeId);
    let known = this.#down.get(nodeId);
    // If the status has changed since, Nomad may have reached the client in between.
    if (known?.changedAtMs !== statusChangedAtMs) {
      const sinceMs = clock.monoMs();
      // If the node has more allocations than can be read, the worst case is assumed.
      const { newestAtMs = -Infinity, timesMs } = (await unless("too-large", nomad.stopsOnClient(nodeId, budget))) ?? {
        newestAtMs: statusChangedAtMs,
        timesMs: [0, 0],
      };
      known = {
        changedAtMs: statusChangedAtMs,
        sinceMs,
        beforeMs: Math.min(settings.nomadDownAfterMs, statusChangedAtMs - newestAtMs),
        version: attributes.get("nomad.version") ?? "",
        timesMs: [...timesMs],
      };
      this.#down.set(nodeId, known);
    }
    return disconnectSince(known, clock);
  }

  /** At this time, the client has nothing else to stop when it is back. Each call gives another time. */
  nextStopMs(nodeId: string, leastMs: number): number {
    const { timesMs = [] } = this.#down.get(nodeId) ?? {};
    const ms = ownStopMs(leastMs, timesMs);
    timesMs.push(ms);
    return ms;
  }

  /**
   * Ends after `ms`, or earlier if a client changes that was asked for since the last call and was reached. Never
   * rejects.
   */
  async change(ms: number, signal: AbortSignal): Promise<void> {
    const { nomad, clock } = this.deps;
    const over = childController(signal);
    const until = over.signal;
    const watched = [...this.#up].slice(0, MAX_WATCHED);
    this.#up.clear();
    const pause = clock.sleep(ms, until);
    const changes = watched.map(([nodeId, index]) =>
      nomad.node(nodeId, { signal: until, index, waitMs: Math.ceil(ms) }).then(
        () => {},
        () => pause,
      ),
    );
    await Promise.race([pause, ...changes]);
    over.abort();
  }

  forget(): void {
    this.#down.clear();
    this.#up.clear();
  }
}

function disconnectSince({ beforeMs, sinceMs, version, timesMs }: Known, clock: Clock): Disconnect {
  return { forMs: beforeMs + clock.monoMs() - sinceMs, version, timesMs };
}
