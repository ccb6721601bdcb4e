/** Checks whether the ranks have a leader, and whether new clients wait for a sidecar. README.md has the reasons. */
import type { ConsulApi } from "../../agents/consul/api.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { MAX_NEW_CLIENTS, type NodeState } from "../../beacon/records/codecs/state-codec.js";
import { sanitizeText } from "../../beacon/records/fields.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../../sidecar/self/self.js";
import type { PeerRecords } from "../../sidecar/watch/peer-records.js";
import { leaderLockKey } from "../placement/leader/leader-lock.js";
import { readWrittenPolicies } from "../steering/ranks/policies/written-policies.js";
import type { WatchdogMetrics } from "./metrics.js";
import { findNewClients } from "./skipped-nodes.js";

/** Only so many sidecars check, so the load does not grow with the cluster. Some of them can be dead or too old. */
const WATCHERS = 5;
const INTERVAL_MS = { withPlacement: 10_000, without: 30_000 };
/** A hand-over takes a second or two, and Nomad restarts the only controller within this time. */
const HANDOVER_MS = 30_000;

export interface WatchdogDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys" | "kvPut" | "kvDelete">;
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes" | "members" | "isAlive">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  metrics: WatchdogMetrics;
}

/** The lock is `unused` if it is free and there are no ranks. Since these times, each check has found it vacant. */
type LockState = { is: "unknown" | "held" | "unused" } | { is: "vacant"; sinceMs: number; sinceMonoMs: number };

export class Watchdog {
  #lock: LockState = { is: "unknown" };
  #leaderlessSinceMs: number | undefined;
  #newClients: NodeState["newClients"];

  constructor(private readonly deps: WatchdogDeps) {}

  get intervalMs(): number {
    return INTERVAL_MS[this.#lock.is === "unused" ? "without" : "withPlacement"];
  }

  stateFields(): Pick<NodeState, "leaderlessSinceMs" | "newClients"> {
    return omitUndefined({ leaderlessSinceMs: this.#leaderlessSinceMs, newClients: this.#newClients });
  }

  /** Rejects with ConsulError. The state of the lock is then unknown, because an outage of Consul has its own report. */
  async check(signal: AbortSignal): Promise<void> {
    const { consul, self, peerRecords } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined || !this.#isWatcher(nodeRef.node)) {
      this.#newClients = undefined;
      return this.#setLock({ is: "unknown" });
    }
    const lock = await this.#readLock(nodeRef.datacenter, signal).catch((error: unknown) => {
      this.#setLock({ is: "unknown" });
      throw error;
    });
    this.#setLock(lock);
    const withoutSidecar = peerRecords.members.filter(({ name }) => peerRecords.nodes?.has(name) === false);
    const names = await findNewClients(consul, nodeRef.datacenter, withoutSidecar, { signal });
    // Consul allows any name, and one that a record cannot hold would stop this node's publishing.
    const first = names.slice(0, MAX_NEW_CLIENTS).map((name) => sanitizeText(name));
    this.#newClients = names.length === 0 ? undefined : { count: names.length, first };
  }

  /** The watchers are the live sidecars with the lowest key IDs. Names would choose nodes of one kind or rack. */
  #isWatcher(ownName: string): boolean {
    const { peerRecords } = this.deps;
    const own = peerRecords.nodes?.get(ownName);
    if (own === undefined) return false;
    const lower = [...(peerRecords.nodes ?? [])].filter(
      ([node, { keyId }]) => keyId < own.keyId && peerRecords.isAlive(node),
    );
    return lower.length < WATCHERS;
  }

  async #readLock(datacenter: string, signal: AbortSignal): Promise<LockState> {
    const { consul, clock } = this.deps;
    // The read is not stale, because no session expires while Consul has no leader.
    const { value } = await consul.kvGet(leaderLockKey(datacenter), { signal });
    if (value?.session !== undefined) return { is: "held" };
    const { names } = await readWrittenPolicies(consul, datacenter, signal);
    if (names.length === 0) return { is: "unused" };
    return this.#lock.is === "vacant"
      ? this.#lock
      : { is: "vacant", sinceMs: clock.nowMs(), sinceMonoMs: clock.monoMs() };
  }

  #setLock(lock: LockState): void {
    const { clock, metrics } = this.deps;
    this.#lock = lock;
    const isOverdue = lock.is === "vacant" && clock.monoMs() - lock.sinceMonoMs >= HANDOVER_MS;
    this.#leaderlessSinceMs = isOverdue ? lock.sinceMs : undefined;
    metrics.placementLockHeld.set(lock.is === "held" || lock.is === "vacant" ? lock.is === "held" : undefined);
  }
}
