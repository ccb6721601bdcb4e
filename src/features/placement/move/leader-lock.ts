/**
 * The Consul lock that elects the placement leader. If the leader's node fails, Consul releases the lock after about 7
 * s (Serf). If only its sidecar fails, that takes 10 to 20 s after the last renewal, and no time if the sidecar stops
 * in order. The next sidecar gets the lock 1 s later. A process that was stopped for a while may have lost it, so the
 * leader checks again before it changes anything. The others wait with a blocking read and need no session.
 */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Parts } from "../parts.js";

/** The shortest that Consul allows. */
const SESSION_MS = 10_000;
const LOCK_DELAY_MS = 1_000;
const RENEW_MS = 3_000;
/** The longest that one read waits for the lock to become free. */
const WAIT_MS = 60_000;

const MAX_NOTED = 200;
const MAX_REASON = 1_000;

function keyOf(datacenter: string): string {
  return `${placementPrefix(datacenter)}mover`;
}

/** What the leader has noted, by job ID. Empty if there is no leader, or if this sidecar may not read it. */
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
   * True: this sidecar is the leader for the next seconds. If another one was at the last call too, this waits up to a
   * minute until that changes. Rejects with ConsulError.
   */
  async hold(signal: AbortSignal): Promise<boolean> {
    const { consul, clock, self } = this.deps;
    const who = self.nodeRef;
    if (who === undefined) return false;
    const key = keyOf(who.datacenter);
    if (!this.#held) {
      // An attempt to take a lock is a Raft write. A read that waits for it is not.
      const after = this.#index === undefined ? {} : { index: this.#index, waitMs: WAIT_MS };
      this.#index = undefined;
      const { value, index } = await consul.kvGet(key, { signal, ...after });
      // Without a session nobody holds it: it was written by hand, or restored from a backup.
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
   * Writes into the lock why the leader finds no node for workloads, by job ID, if that is new. Rejects with
   * ConsulError.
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

  async stillHeld(signal: AbortSignal): Promise<boolean> {
    await this.#renew(signal);
    const who = this.deps.self.nodeRef;
    if (!this.#held || who === undefined) return false;
    // KV may have been deleted or restored since, and another sidecar may have the lock.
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
