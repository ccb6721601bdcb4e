/**
 * Elects the placement leader with a Consul lock. If the leader's node fails, Consul releases the lock after about 7 s
 * (Serf). If only its sidecar fails, the lock expires 10 to 20 s after the last renewal. A graceful shutdown releases
 * it at once. The next sidecar gets the lock 1 s later. A process that was paused may have lost the lock, so the leader
 * checks it again before each change. The other sidecars wait with a blocking query and need no session.
 */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Parts } from "../parts.js";

/** Consul allows no shorter session TTL. */
const SESSION_TTL_MS = 10_000;
const LOCK_DELAY_MS = 1_000;
const RENEW_INTERVAL_MS = 3_000;
/** A follower's blocking query waits at most this long for the lock to change. */
const BLOCKING_QUERY_WAIT_MS = 60_000;

const MAX_BLOCKED_JOBS = 200;
const MAX_REASON_LENGTH = 1_000;

function leaderLockKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}mover`;
}

/**
 * Reads from the leader lock why workloads cannot move, by job ID. The map is empty if there is no leader, or if this
 * sidecar may not read the lock.
 */
export async function readBlockedMoves(
  { consul, self }: Pick<Parts, "consul" | "self">,
  options: { signal: AbortSignal },
): Promise<ReadonlyMap<string, string>> {
  try {
    const { value } = await consul.kvGet(leaderLockKey(self.nodeRef?.datacenter ?? ""), options);
    const { withoutNode = [] } = JSON.parse(Buffer.from(value?.value ?? "{}").toString("utf8")) as {
      withoutNode?: [string, string][];
    };
    return new Map(withoutNode.map(([job, reason]) => [String(job), String(reason)]));
  } catch {
    return new Map();
  }
}

export class LeaderLock {
  #session: string | undefined;
  /** The lock's index in KV, while another sidecar holds it. */
  #index: string | undefined;
  #renewing: Promise<void> | undefined;
  #held = false;
  #renewedAtMs = -Infinity;
  /** What the lock's key in KV contains. */
  #value = "";

  constructor(private readonly deps: Pick<Parts, "consul" | "clock" | "self">) {}

  /**
   * Acquires or renews the lock, and returns true if this sidecar is the leader for the next seconds. If another
   * sidecar held the lock at the last call, it first waits up to a minute for a change. Rejects with ConsulError.
   */
  async hold(signal: AbortSignal): Promise<boolean> {
    const { consul, clock, self } = this.deps;
    const nodeRef = self.nodeRef;
    if (nodeRef === undefined) return false;
    const key = leaderLockKey(nodeRef.datacenter);
    if (!this.#held) {
      // The key is read first, because each attempt to acquire a lock is a Raft write and a blocking query is not.
      const after = this.#index === undefined ? {} : { index: this.#index, waitMs: BLOCKING_QUERY_WAIT_MS };
      this.#index = undefined;
      const { value, index } = await consul.kvGet(key, { signal, ...after });
      // A key without a session is not locked: it was written by hand, or restored from a backup.
      if (value?.session !== undefined) {
        this.#index = index;
        return false;
      }
    }
    if (this.#session === undefined || clock.monoMs() - this.#renewedAtMs > RENEW_INTERVAL_MS)
      await this.stillHeld(signal);
    if (!this.#held && this.#session !== undefined) {
      this.#value = JSON.stringify({ node: nodeRef.node, withoutNode: [] });
      this.#held = await consul.acquireLock(key, this.#session, this.#value, { signal });
    }
    return this.#held;
  }

  /**
   * Publishes in the lock's value why workloads cannot move, by job ID, so that every sidecar can report it. It writes
   * only if the value has changed. Rejects with ConsulError.
   */
  async publishBlockedMoves(withoutNode: ReadonlyMap<string, string>, signal: AbortSignal): Promise<void> {
    const nodeRef = this.deps.self.nodeRef;
    if (!this.#held || this.#session === undefined || nodeRef === undefined) return;
    const value = JSON.stringify({
      node: nodeRef.node,
      withoutNode: [...withoutNode]
        .slice(0, MAX_BLOCKED_JOBS)
        .map(([job, reason]) => [job, reason.slice(0, MAX_REASON_LENGTH)]),
    });
    if (
      value !== this.#value &&
      (await this.deps.consul.acquireLock(leaderLockKey(nodeRef.datacenter), this.#session, value, { signal }))
    )
      this.#value = value;
  }

  /** Renews the session and asks Consul whether it still holds the lock. Rejects with ConsulError. */
  async stillHeld(signal: AbortSignal): Promise<boolean> {
    await this.#renew(signal);
    const nodeRef = this.deps.self.nodeRef;
    if (!this.#held || nodeRef === undefined) return false;
    // KV may have been deleted or restored in the meantime, and another sidecar may hold the lock.
    const { value } = await this.deps.consul.kvGet(leaderLockKey(nodeRef.datacenter), { signal });
    this.#held = value?.session === this.#session;
    return this.#held;
  }

  async release(signal: AbortSignal): Promise<void> {
    const session = this.#session;
    this.#session = undefined;
    this.#held = false;
    if (session !== undefined) await this.deps.consul.destroySession(session, { signal });
  }

  #renew(signal: AbortSignal): Promise<void> {
    return (this.#renewing ??= this.#renewOnce(signal).finally(() => (this.#renewing = undefined)));
  }

  async #renewOnce(signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    const nowMs = clock.monoMs();
    if (this.#session !== undefined && (await consul.renewSession(this.#session, { signal }))) {
      this.#renewedAtMs = nowMs;
      return;
    }
    this.#held = false;
    this.#session = await consul.createSession(
      { name: "ibrl placement leader", ttlMs: SESSION_TTL_MS, lockDelayMs: LOCK_DELAY_MS },
      { signal },
    );
    this.#renewedAtMs = nowMs;
  }
}
