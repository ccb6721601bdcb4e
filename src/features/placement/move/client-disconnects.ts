/**
 * Computes a lower bound for how long a Nomad client has been disconnected from the servers. Such a client stops its
 * workloads by itself after their stop timeouts (client-stops.ts), so the bound tells when a replacement can safely
 * start. The client restarts its timer at each heartbeat, and whenever it receives an allocation with a stop timeout
 * (Nomad 1.10.5, client/heartbeatstop.go). The servers do not report the last heartbeat. But they mark a client as down
 * only after a minimum time, and they record when they did so and when each allocation was created.
 */
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import { unless } from "../../../agents/agent-error.js";
import type { Budget, Parts } from "../parts.js";
import { ownStopMs } from "../job/client-stops.js";

export interface Disconnect {
  /** The client's stop timer has certainly been running for this long. */
  forMs: number;
  /** The client runs this version of Nomad. */
  version: string;
  /** The list has the stop timeouts of all allocations on the client, including those that have ended. */
  timesMs: readonly number[];
}

interface Known extends Omit<Disconnect, "forMs"> {
  timesMs: number[];
  /** Nomad changed the client's status at this time, by the servers' clock. */
  changedAtMs: number;
  /** This sidecar first saw that status at this time, on the monotonic clock. */
  sinceMs: number;
  /** The client's stop timer had certainly been running for this long when this sidecar first saw the status. */
  beforeMs: number;
}

/** Nomad reports `disconnected` instead of `down` if a job on the node has `lost_after`. */
const DOWN: ReadonlySet<string> = new Set(["down", "disconnected"]);

/** At most this many clients are watched with blocking queries. A change of any other is seen at the next check. */
const MAX_WATCHED = 16;

/**
 * A client that an operator or garbage collection has removed from Nomad is assumed to have this version, the first
 * that reliably stops all its allocations.
 */
const REMOVED = "1.10.2";

export class ClientDisconnects {
  /** The map holds the disconnected clients by Nomad node ID. */
  readonly #down = new Map<string, Known>();

  /** The map holds the connected clients by Nomad node ID, each with the index for the next blocking query. */
  readonly #up = new Map<string, string>();

  /** The map holds the reads in flight by Nomad node ID, so that all workloads of a node share one read. */
  readonly #asked = new Map<string, Promise<Disconnect | undefined>>();

  constructor(private readonly deps: Pick<Parts, "nomad" | "clock" | "settings">) {}

  /** Returns how long the client has been disconnected, or undefined if it is connected. Rejects with NomadError. */
  of(nodeId: string, budget: Budget): Promise<Disconnect | undefined> {
    const answer = this.#asked.get(nodeId) ?? this.#read(nodeId, budget).finally(() => void this.#asked.delete(nodeId));
    this.#asked.set(nodeId, answer);
    return answer;
  }

  async #read(nodeId: string, budget: Budget): Promise<Disconnect | undefined> {
    const { nomad, clock, settings } = this.deps;
    const client = await unless("not-found", nomad.node(nodeId, budget));
    // What was known about a removed client still holds: if it had reconnected since, Nomad would list it again.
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
    // If the status has changed since the last read, the client may have reconnected in between.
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

  /** Returns a stop timeout of at least `minMs` that collides with no other on this client, and marks it as taken. */
  nextStopMs(nodeId: string, leastMs: number): number {
    const { timesMs = [] } = this.#down.get(nodeId) ?? {};
    const ms = ownStopMs(leastMs, timesMs);
    timesMs.push(ms);
    return ms;
  }

  /**
   * Sleeps for `ms`, but wakes early if Nomad reports a change of a connected client that was read since the last call.
   * Never rejects.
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
