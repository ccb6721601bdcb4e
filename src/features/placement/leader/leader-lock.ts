/**
 * Elects the placement leader with a Consul lock. If the leader's node fails, Consul releases the lock after about 7 s
 * (Serf). If only its sidecar fails, the lock expires 10 to 20 s after the last renewal. A graceful shutdown releases
 * it at once. The next sidecar gets the lock 1 s later. A process that was paused may have lost the lock, so the leader
 * checks it again before each change. The other sidecars wait with a blocking query and need no session.
 * Only a process that can read Nomad takes or keeps the lock.
 */
import pLimit from "p-limit";
import * as json from "../../../base/json/json-fields.js";
import type { ConsulConnection } from "../../../agents/consul/connect.js";
import { CONTROLLER_NODE, placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import { stringEnum } from "../../../base/fields.js";
import type { LeaderReport } from "./leader-report.js";
import type { NomadAccess } from "./nomad-access.js";

/** Consul allows no shorter session TTL. */
const SESSION_TTL_MS = 10_000;
/** After the lock is released, Consul lets no other session acquire it for this long. */
const LOCK_DELAY_MS = 1_000;
const RENEW_INTERVAL_MS = 3_000;
/** A follower's blocking query waits at most this long for the lock to change. */
const BLOCKING_QUERY_WAIT_MS = 60_000;

const MAX_PUBLISHED_BLOCKED_JOBS = 200;
const MAX_REASON_LENGTH = 1_000;

export function leaderLockKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}mover`;
}

export function isLeaderLockKey(key: string): boolean {
  return key === leaderLockKey(key.split("/").at(-2) ?? "");
}

const lockHolder = json.object({
  node: json.string,
  mode: json.at("eligibility", json.lenient(stringEnum(["on", "dry-run"]))),
});
const blockedMoves = json.property("withoutNode", json.arrayOrEmpty(json.array(json.string)));

/** Reads the leader's node and its --nomad-eligibility from the value of a lock that is held. */
export function parseLeaderLock(value: Uint8Array): { node: string; mode?: "on" | "dry-run" } | undefined {
  return json.parse(value, lockHolder);
}

/** Returns the lock's value, or undefined while the lock is free. Rejects with ConsulError. */
export async function readHeldLock(
  consul: Pick<ConsulConnection, "kvGet">,
  datacenter: string,
  options?: { signal: AbortSignal },
): Promise<Uint8Array | undefined> {
  // The read is not stale, because no session expires while Consul has no leader.
  const { value: entry } = await consul.kvGet(leaderLockKey(datacenter), options);
  return entry?.session === undefined ? undefined : entry.value;
}

/**
 * Reads from the leader lock why workloads cannot move, by job ID. The map is empty if there is no leader, or if this
 * sidecar may not read the lock.
 */
export async function readBlockedMoves(
  consul: Pick<ConsulConnection, "kvGet">,
  datacenter: string,
  options: { signal: AbortSignal },
): Promise<ReadonlyMap<string, string>> {
  try {
    const { value } = await consul.kvGet(leaderLockKey(datacenter), options);
    return new Map(json.parse(value?.value, blockedMoves)?.map(([job = "", reason = ""]) => [job, reason]));
  } catch {
    return new Map();
  }
}

/** The state is this sidecar's role in the election of the placement leader. */
type LockState =
  /** This sidecar does not hold the lock, and does not know whether another sidecar does. */
  | { role: "candidate" }
  /** Another sidecar or a controller held the lock at this KV index. */
  | { role: "follower"; index: string; isController: boolean }
  /** It holds the lock, and has last written `value` to the lock's key. */
  | { role: "leader"; value: string; withoutNode?: ReadonlyMap<string, string> };

export interface LeaderLockDeps {
  consul: Pick<ConsulConnection, "kvGet" | "createSession" | "renewSession" | "destroySession" | "acquireLock">;
  clock: Pick<Clock, "monoMs">;
  self: Pick<Self, "nodeRef">;
  /** The lock's value shows this sidecar's --nomad-eligibility to the other nodes. */
  eligibility?: string;
  /** The value also shows the status of each policy in --nomad-policies. */
  ranks?: () => readonly object[];
  /** While this returns false, the sidecar leaves the lock to the others. */
  mayLead?: () => Promise<boolean>;
  nomadAccess: Pick<NomadAccess, "isLost" | "test" | "forget" | "reportProblem">;
}

export class LeaderLock {
  /** The number of times that this process has acquired the lock. */
  acquisitions = 0;
  #state: LockState = { role: "candidate" };
  /** A sidecar creates its Consul session when it first finds the lock free. `renewedAtMs` is monotonic time. */
  #session: { id: string; renewedAtMs: number } | undefined;
  /** Concurrent callers share the renewal that is in flight. */
  #pendingRenewal: Promise<void> | undefined;
  readonly #reports: (() => LeaderReport)[] = [];
  /** Two loops publish, and an older value must not overwrite a newer one. */
  readonly #publishing = pLimit(1);

  constructor(private readonly deps: LeaderLockDeps) {}

  /** Returns true if this process held the lock at the last read. */
  get isHeld(): boolean {
    return this.#state.role === "leader";
  }

  /** Returns true while this process leaves the lock free, because it cannot read Nomad. */
  get lacksNomad(): boolean {
    return this.deps.nomadAccess.isLost;
  }

  /** Returns true if another sidecar, and not a controller, held the lock at the last read. */
  get isHeldByOtherPlacer(): boolean {
    return this.#state.role === "follower" && !this.#state.isController;
  }

  /**
   * Acquires or renews the lock, and returns true if this sidecar is the leader for the next seconds. If another
   * sidecar held the lock at the last call, it first waits up to a minute for a change. Rejects with ConsulError.
   */
  async hold(signal: AbortSignal): Promise<boolean> {
    const { consul, clock, self, nomadAccess } = this.deps;
    const nodeRef = self.nodeRef;
    if (nodeRef === undefined) return false;
    if ((await this.deps.mayLead?.()) === false) {
      nomadAccess.forget();
      await this.release(signal);
      return false;
    }
    if (this.isHeld && nomadAccess.isLost) {
      // The reason comes first, so that the next leader finds and deletes it.
      try {
        await nomadAccess.reportProblem(signal);
      } finally {
        await this.release(signal);
      }
      return false;
    }
    const key = leaderLockKey(nodeRef.datacenter);
    const before = this.#state;
    if (before.role !== "leader") {
      // The key is read first, because each attempt to acquire a lock is a Raft write and a blocking query is not.
      const blocking = before.role === "follower" ? { index: before.index, waitMs: BLOCKING_QUERY_WAIT_MS } : {};
      const { value, index } = await consul
        .kvGet(key, { signal, ...blocking })
        .finally(() => (this.#state = { role: "candidate" }));
      // A key without a session is not locked: it was written by hand, or restored from a backup.
      if (value?.session !== undefined) {
        this.#state = { role: "follower", index, isController: parseLeaderLock(value.value)?.node === CONTROLLER_NODE };
        nomadAccess.forget();
        return false;
      }
      if (!(await nomadAccess.test(signal))) {
        await nomadAccess.reportProblem(signal);
        return false;
      }
    }
    if (this.#session === undefined || clock.monoMs() - this.#session.renewedAtMs > RENEW_INTERVAL_MS)
      await this.stillHeld(signal);
    if (this.#state.role !== "leader" && this.#session !== undefined) {
      const value = this.#lockValue(nodeRef.node);
      if (await consul.acquireLock(key, this.#session.id, value, { signal })) {
        this.#state = { role: "leader", value };
        this.acquisitions++;
      }
    }
    return this.#state.role === "leader";
  }

  /** Adds the fields that `report` returns to the lock's value from now on. */
  addReport(report: () => LeaderReport): void {
    this.#reports.push(report);
  }

  /** Publishes why workloads cannot move, by job ID, so that every sidecar can report it. Rejects with ConsulError. */
  publishBlockedMoves(withoutNode: ReadonlyMap<string, string>, signal: AbortSignal): Promise<void> {
    if (this.#state.role === "leader") this.#state.withoutNode = withoutNode;
    return this.publish(signal);
  }

  /** Writes the lock's value if this process leads and the value has changed. Rejects with ConsulError. */
  publish(signal: AbortSignal): Promise<void> {
    const { consul, self } = this.deps;
    return this.#publishing(async () => {
      const state = this.#state;
      if (state.role !== "leader" || this.#session === undefined || self.nodeRef === undefined) return;
      const value = this.#lockValue(self.nodeRef.node, state.withoutNode);
      if (value === state.value) return;
      const key = leaderLockKey(self.nodeRef.datacenter);
      if (await consul.acquireLock(key, this.#session.id, value, { signal })) state.value = value;
    });
  }

  /** Renews the session and asks Consul whether it still holds the lock. Rejects with ConsulError. */
  async stillHeld(signal: AbortSignal): Promise<boolean> {
    await this.#renew(signal);
    const nodeRef = this.deps.self.nodeRef;
    if (this.#state.role !== "leader" || nodeRef === undefined) return false;
    // KV may have been deleted or restored in the meantime, and another sidecar may hold the lock.
    const { value } = await this.deps.consul.kvGet(leaderLockKey(nodeRef.datacenter), { signal });
    if (value?.session !== this.#session?.id) this.#stepDown();
    return this.#state.role === "leader";
  }

  /** Destroys the session, which releases the lock. Rejects with ConsulError. */
  async release(signal: AbortSignal): Promise<void> {
    const session = this.#session;
    this.#session = undefined;
    this.#state = { role: "candidate" };
    if (session !== undefined) await this.deps.consul.destroySession(session.id, { signal });
  }

  #lockValue(node: string, withoutNode: ReadonlyMap<string, string> = new Map()): string {
    return JSON.stringify({
      node,
      ...Object.fromEntries(this.#reports.flatMap((report) => Object.entries(report()))),
      eligibility: this.deps.eligibility,
      ranks: this.deps.ranks?.(),
      withoutNode: [...withoutNode]
        .slice(0, MAX_PUBLISHED_BLOCKED_JOBS)
        .map(([job, reason]) => [job, reason.slice(0, MAX_REASON_LENGTH)]),
    });
  }

  #stepDown(): void {
    if (this.#state.role === "leader") this.#state = { role: "candidate" };
  }

  #renew(signal: AbortSignal): Promise<void> {
    return (this.#pendingRenewal ??= this.#renewOrCreateSession(signal).finally(
      () => (this.#pendingRenewal = undefined),
    ));
  }

  async #renewOrCreateSession(signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    const nowMs = clock.monoMs();
    const session = this.#session;
    if (session !== undefined && (await consul.renewSession(session.id, { signal }))) {
      session.renewedAtMs = nowMs;
      return;
    }
    // The lock has ended with the old session.
    this.#stepDown();
    const id = await consul.createSession(
      { name: "ibrl placement leader", ttlMs: SESSION_TTL_MS, lockDelayMs: LOCK_DELAY_MS },
      { signal },
    );
    this.#session = { id, renewedAtMs: nowMs };
  }
}
