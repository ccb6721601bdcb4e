/**
 * Takes a Consul lock per job, so that only one sidecar changes a job at a time. Nomad's EnforceIndex is not enough,
 * because Nomad does not compare and write atomically: two simultaneous registrations both pass, and the second
 * replaces what the first has started. A sidecar therefore holds the lock from reading the job until it has written it.
 * If the sidecar dies, the lock expires with its session. A holder cannot write after that, because its timeout is well
 * below the session's TTL.
 */
import { randomUUID } from "node:crypto";
import type { ConsulConnection } from "../../../agents/consul/connect.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import type { Deadline } from "../deadline.js";

/** Consul allows no shorter session TTL. */
const SESSION_TTL_MS = 10_000;
const MAX_LOCK_HOLD_MS = 6_000;
const RETRY_DELAY_MS = 100;
const RELEASE_TIMEOUT_MS = 2_000;

export interface JobLocksDeps {
  consul: Pick<ConsulConnection, "kvGet" | "createSession" | "renewSession" | "destroySession" | "acquireLock">;
  clock: Pick<Clock, "sleep">;
  self: Pick<Self, "nodeRef">;
}

export class JobLocks {
  constructor(private readonly deps: JobLocksDeps) {}

  /** Runs `act` while holding the job's lock. Rejects with ConsulError, or with the error of `act`. */
  async hold<T>(jobId: string, deadline: Deadline, act: (deadline: Deadline) => Promise<T>): Promise<T> {
    const { consul, self } = this.deps;
    const key = `${placementPrefix(self.nodeRef?.datacenter ?? "")}jobs/${jobId}`;
    const session = await consul.createSession(
      { name: `ibrl ${jobId} ${randomUUID()}`, ttlMs: SESSION_TTL_MS, lockDelayMs: 0 },
      deadline,
    );
    let held: AbortController | undefined;
    try {
      while (!(await consul.acquireLock(key, session, "", deadline)))
        await this.#waitUntilUnlocked(key, session, deadline);
      held = childController(deadline.signal, MAX_LOCK_HOLD_MS);
      return await act({ ...deadline, signal: held.signal });
    } finally {
      held?.abort();
      // If this fails, the session's TTL releases the lock.
      await consul.destroySession(session, { timeoutMs: RELEASE_TIMEOUT_MS }).catch(() => {});
    }
  }

  /** Waits with blocking queries, because each attempt to acquire a lock is a Raft write, even if it fails. */
  async #waitUntilUnlocked(key: string, session: string, deadline: Deadline): Promise<void> {
    const { consul, clock } = this.deps;
    await clock.sleep(RETRY_DELAY_MS, deadline.signal);
    let lock = await consul.kvGet(key, deadline);
    while (lock.value !== null) {
      await consul.renewSession(session, deadline); // A renewal is not a Raft write.
      lock = await consul.kvGet(key, { ...deadline, index: lock.index, waitMs: SESSION_TTL_MS / 2 });
    }
  }
}
