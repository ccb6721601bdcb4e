/**
 * Computes a lower bound for how long a Nomad client has been disconnected from the servers. Such a client stops its
 * workloads by itself after their stop timeouts (client-stops.ts), so the bound tells when a replacement can safely
 * start. The client restarts its timer at each heartbeat, and whenever it receives an allocation with a stop timeout
 * (Nomad 1.10.5, client/heartbeatstop.go). The servers do not report the last heartbeat. But they mark a client as down
 * only after a minimum time, and they record when they did so and when each allocation was created.
 */
import type { NomadJobs } from "../../../agents/nomad/api.js";
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { Deadline } from "../deadline.js";
import { uniqueStopTimeoutMs } from "../job/client-stops.js";
import type { PlacementSettings } from "../../placement/settings.js";

export interface Disconnect {
  /** The Nomad client's timer for stopping workloads after a disconnect has been running for at least this long. */
  forMs: number;
  /** The client runs this version of Nomad. */
  version: string;
  /** The `stop_on_client_after` timeouts of all allocations on the client, including those that have ended. */
  stopTimeoutsMs: readonly number[];
}

interface DisconnectedClient extends Omit<Disconnect, "forMs"> {
  stopTimeoutsMs: number[];
  /** Nomad changed the client's status at this time, by the servers' clock. */
  statusChangedAtMs: number;
  /** The time at which this sidecar first saw the Nomad client as disconnected, on the monotonic clock. */
  firstSeenAtMs: number;
  /**
   * When this sidecar first saw the disconnect, the client's timer for stopping workloads had run for at least this
   * long.
   */
  elapsedAtFirstSightMs: number;
}

/** Nomad reports `disconnected` instead of `down` if a job on the node has `lost_after`. */
const DISCONNECTED_STATUSES: ReadonlySet<string> = new Set(["down", "disconnected"]);

/** At most this many clients are watched with blocking queries. A change of any other is seen at the next check. */
const MAX_WATCHED_CLIENTS = 16;

/**
 * A client that an operator or garbage collection has removed from Nomad is assumed to have this version, the first
 * that reliably stops all its allocations.
 */
const REMOVED_CLIENT_VERSION = "1.10.2";

export interface ClientDisconnectsDeps {
  nomad: Pick<NomadJobs, "node" | "stopsOnClient">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  settings: Pick<PlacementSettings, "nomadDownAfterMs">;
}

export class ClientDisconnects {
  /** The disconnected clients by Nomad node ID. */
  readonly #disconnected = new Map<string, DisconnectedClient>();

  /** The connected clients by Nomad node ID, each with the index for the next blocking query. */
  readonly #queryIndexByConnectedClient = new Map<string, string>();

  /** The reads in flight by Nomad node ID, so that all workloads of a node share one read. */
  readonly #pendingReads = new Map<string, Promise<Disconnect | undefined>>();

  constructor(private readonly deps: ClientDisconnectsDeps) {}

  /** Returns how long the client has been disconnected, or undefined if it is connected. Rejects with NomadError. */
  read(nodeId: string, deadline: Deadline): Promise<Disconnect | undefined> {
    return this.#pendingReads.getOrInsertComputed(nodeId, () =>
      this.#readDisconnect(nodeId, deadline).finally(() => void this.#pendingReads.delete(nodeId)),
    );
  }

  async #readDisconnect(nodeId: string, deadline: Deadline): Promise<Disconnect | undefined> {
    const { nomad, clock, settings } = this.deps;
    const client = await undefinedOnError("not-found", nomad.node(nodeId, deadline));
    // If Nomad has removed the client, its last known disconnect still holds: a client that reconnects is listed again.
    if (client === undefined) {
      const known = this.#disconnected.getOrInsert(nodeId, {
        statusChangedAtMs: -Infinity,
        firstSeenAtMs: clock.monoMs(),
        elapsedAtFirstSightMs: 0,
        version: REMOVED_CLIENT_VERSION,
        stopTimeoutsMs: [0],
      });
      return currentDisconnect({ ...known, version: REMOVED_CLIENT_VERSION }, clock);
    }
    const { status, statusChangedAtMs, index, attributes } = client;
    if (!DISCONNECTED_STATUSES.has(status)) {
      this.#disconnected.delete(nodeId);
      this.#queryIndexByConnectedClient.set(nodeId, index);
      return undefined;
    }
    this.#queryIndexByConnectedClient.delete(nodeId);
    let known = this.#disconnected.get(nodeId);
    // If the client's status has changed since the last read, the client might have reconnected in between.
    if (known?.statusChangedAtMs !== statusChangedAtMs) {
      const firstSeenAtMs = clock.monoMs();
      // If the node has more allocations than can be read, the worst case is assumed.
      const { newestAtMs = -Infinity, timesMs } = (await undefinedOnError(
        "too-large",
        nomad.stopsOnClient(nodeId, deadline),
      )) ?? {
        newestAtMs: statusChangedAtMs,
        timesMs: [0, 0],
      };
      known = {
        statusChangedAtMs,
        firstSeenAtMs,
        elapsedAtFirstSightMs: Math.min(settings.nomadDownAfterMs, statusChangedAtMs - newestAtMs),
        version: attributes.get("nomad.version") ?? "",
        stopTimeoutsMs: [...timesMs],
      };
      this.#disconnected.set(nodeId, known);
    }
    return currentDisconnect(known, clock);
  }

  /**
   * Returns a `stop_on_client_after` timeout of at least `minMs` that is not too close to another on this Nomad client,
   * and marks it as taken.
   */
  claimStopTimeoutMs(nodeId: string, minMs: number): number {
    const { stopTimeoutsMs = [] } = this.#disconnected.get(nodeId) ?? {};
    const ms = uniqueStopTimeoutMs(minMs, stopTimeoutsMs);
    stopTimeoutsMs.push(ms);
    return ms;
  }

  /**
   * Sleeps for `ms`, but wakes early if Nomad reports a change of a connected client that was read since the last call.
   * Never rejects.
   */
  async waitForChange(ms: number, signal: AbortSignal): Promise<void> {
    const { nomad, clock } = this.deps;
    const waiting = childController(signal);
    const until = waiting.signal;
    const watched = [...this.#queryIndexByConnectedClient].slice(0, MAX_WATCHED_CLIENTS);
    this.#queryIndexByConnectedClient.clear();
    const pause = clock.sleep(ms, until);
    const changes = watched.map(([nodeId, index]) =>
      nomad.node(nodeId, { signal: until, index, waitMs: Math.ceil(ms) }).then(
        () => {},
        () => pause,
      ),
    );
    await Promise.race([pause, ...changes]);
    waiting.abort();
  }

  forget(): void {
    this.#disconnected.clear();
    this.#queryIndexByConnectedClient.clear();
  }
}

function currentDisconnect(
  { elapsedAtFirstSightMs, firstSeenAtMs, version, stopTimeoutsMs }: DisconnectedClient,
  clock: Pick<Clock, "monoMs">,
): Disconnect {
  return { forMs: elapsedAtFirstSightMs + clock.monoMs() - firstSeenAtMs, version, stopTimeoutsMs };
}
