/**
 * A Consul lock for each job, so that only one sidecar changes a job at a time. Nomad's EnforceIndex is not enough:
 * Nomad compares the index before it writes, not while it writes. Two registrations at the same moment both pass, and
 * the second one replaces what the first has started. So a sidecar holds the job's lock from reading the job to writing
 * it. If the sidecar dies, the lock ends with its session. It cannot write after that, because it must finish well
 * within the session's time.
 */
import { randomUUID } from "node:crypto";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { childController } from "../../../runtime/child-signal.js";
import type { Budget, Parts } from "../parts.js";

/** The shortest that Consul allows. */
const SESSION_MS = 10_000;
const WITHIN_MS = 6_000;
const AGAIN_MS = 100;
const LEAVE_MS = 2_000;

export class JobLocks {
  constructor(private readonly deps: Pick<Parts, "consul" | "clock" | "self">) {}

  /** Rejects with ConsulError, and with what `act` rejects with. */
  async hold<T>(jobId: string, budget: Budget, act: (budget: Budget) => Promise<T>): Promise<T> {
    const { consul, self } = this.deps;
    const key = `${placementPrefix(self.nodeRef?.datacenter ?? "")}jobs/${jobId}`;
    const session = await consul.createSession(
      { name: `ibrl ${jobId} ${randomUUID()}`, ttlMs: SESSION_MS, lockDelayMs: 0 },
      budget,
    );
    let held: AbortController | undefined;
    try {
      while (!(await consul.acquireLock(key, session, "", budget))) await this.#untilFree(key, session, budget);
      held = childController(budget.signal, WITHIN_MS);
      return await act({ ...budget, signal: held.signal });
    } finally {
      held?.abort();
      await consul.destroySession(session, { timeoutMs: LEAVE_MS }).catch(() => {}); // otherwise its time ends it
    }
  }

  /** Waits by reading: each attempt to take a lock is a Raft write, also if it fails. */
  async #untilFree(key: string, session: string, budget: Budget): Promise<void> {
    const { consul, clock } = this.deps;
    await clock.sleep(AGAIN_MS, budget.signal);
    let lock = await consul.kvGet(key, budget);
    while (lock.value !== null) {
      await consul.renewSession(session, budget); // no Raft write
      lock = await consul.kvGet(key, { ...budget, index: lock.index, waitMs: SESSION_MS / 2 });
    }
  }
}
