/**
 * Elects the placement leader with a Consul lock. If the leader's node fails, Consul releases the lock after about 7 s
 * (Serf). If only its sidecar fails, the lock expires 10 to 20 s after the last renewal. A graceful shutdown releases
 * it at once. The next sidecar gets the lock 1 s later. A process that was paused may have lost the lock, so the leader
 * checks it again before each change. The other sidecars wait with a blocking query and need no session.
 */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Parts } from "../parts.js";

/** Consul allows no shorter session TTL. */
const SESSION_MS = 10_000;
const LOCK_DELAY_MS = 1_000;
const RENEW_MS = 3_000;
/** A follower's blocking query waits at most this long for the lock to change. */
const WAIT_MS = 60_000;

const MAX_NOTED = 200;
const MAX_REASON = 1_000;

function keyOf(datacenter: string): string {
  return `${placementPrefix(datacenter)}mover`;
}

/**
 * Reads from the leader lock why workloads cannot move, by job ID. The map is empty if there is no leader, or if this
 * sidecar may not read the lock.
 */
export async function readWithoutNode(
  { consul, self }: Pick<Parts, "consul" | "self">,
  options: { signal: AbortSignal },
): Promise<ReadonlyMap<string, string>> {
  try {
    const { value } = await consul.kvGet(keyOf(self.nodeRef?.datacenter ?? ""), options);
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
    const who = self.nodeRef;
    if (who === undefined) return false;
    const key = keyOf(who.datacenter);
    if (!this.#held) {
      // The key is read first, because each attempt to acquire a lock is a Raft write and a blocking query is not.
      const after = this.#index === undefined ? {} : { index: this.#index, waitMs: WAIT_MS };
      this.#index = undefined;
      const { value, index } = await consul.kvGet(key, { signal, ...after });
      // A key without a session is not locked: it was written by hand, or restored from a backup.
      if (value?.session !== undefined) {
        this.#index = index;
        return false;
      }
    }
    if (this.#session === undefined || clock.monoMs() - this.#renewedAtMs > RENEW_MS) await this.stillHeld(signal);
    if (!this.#held && this.#session !== undefined) {
      this.#value = JSON.stringify({ node: who.node, withoutNode: [] });
      this.#held = await consul.acquireLock(key, this.#session, this.#value, { signal });
    }
    return this.#held;
  }

  /**
   * Publishes in the lock's value why workloads cannot move, by job ID, so that every sidecar can report it. It writes
   * only if the value has changed. Rejects with ConsulError.
   */
  async note(withoutNode: ReadonlyMap<string, string>, signal: AbortSignal): Promise<void> {
    const who = this.deps.self.nodeRef;
    if (!this.#held || this.#session === undefined || who === undefined) return;
    const value = JSON.stringify({
      node: who.node,
      withoutNode: [...withoutNode].slice(0, MAX_NOTED).map(([job, reason]) => [job, reason.slice(0, MAX_REASON)]),
    });
    if (
      value !== this.#value &&
      (await this.deps.consul.acquireLock(keyOf(who.datacenter), this.#session, value, { signal }))
    )
      this.#value = value;
  }

  /** Renews the session and asks Consul whether it still holds the lock. Rejects with ConsulError. */
  async stillHeld(signal: AbortSignal): Promise<boolean> {
    await this.#renew(signal);
    const who = this.deps.self.nodeRef;
    if (!this.#held || who === undefined) return false;
    // KV may have been deleted or restored in the meantime, and another sidecar may hold the lock.
    const { value } = await this.deps.consul.kvGet(keyOf(who.datacenter), { signal });
    this.#held = value?.session === this.#session;
    return this.#held;
  }

  async leave(signal: AbortSignal): Promise<void> {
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
      { name: "ibrl placement leader", ttlMs: SESSION_MS, lockDelayMs: LOCK_DELAY_MS },
      { signal },
    );
    this.#renewedAtMs = nowMs;
  }
}
