/** Lets a few sidecars check the placement leader, and the clients without a sidecar. README.md has the reasons. */
import type { ConsulApi, Member } from "../../agents/consul/api.js";
import { groupBy } from "../../beacon/group-by.js";
import {
  MAX_EVICTING_JOBS,
  MAX_NAMED_CLIENTS,
  type WatchdogState,
} from "../../beacon/records/codecs/watchdog-codec.js";
import { sanitizeText } from "../../beacon/records/fields.js";
import type { Self } from "../../sidecar/self/self.js";
import type { PeerRecords } from "../../sidecar/watch/peer-records.js";
import type { Evictions } from "./evictions.js";
import type { LeaderWatch } from "./leader-watch.js";
import { findNewClients } from "./skipped-nodes.js";

/** Only so many sidecars check, so the load does not grow with the cluster. Some of them can be dead or too old. */
const WATCHERS = 5;
const INTERVAL_MS = { withPlacement: 10_000, without: 30_000 };

export interface WatchdogDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys">;
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes" | "members" | "isAlive">;
  leader: LeaderWatch;
  evictions: Pick<Evictions, "sidecars" | "update">;
}

export class Watchdog {
  #newClients: readonly string[] = [];

  constructor(private readonly deps: WatchdogDeps) {}

  get intervalMs(): number {
    return INTERVAL_MS[this.deps.leader.isLockUnused ? "without" : "withPlacement"];
  }

  stateFields(): WatchdogState {
    const { leader, evictions } = this.deps;
    const byJob = groupBy(evictions.sidecars, ({ job }) => job)
      .map((group) => ({ job: sanitizeText(group[0].job), ...namedClients(group.map(({ node }) => node)) }))
      .sort((a, b) => a.job.localeCompare(b.job));
    return {
      ...leader.report,
      ...(this.#newClients.length > 0 && { newClients: namedClients(this.#newClients) }),
      ...(byJob.length > 0 && { evictions: byJob.slice(0, MAX_EVICTING_JOBS) }),
    };
  }

  /** Checks the leader and the new clients. Rejects with ConsulError. */
  async check(signal: AbortSignal): Promise<void> {
    const { consul, self, leader } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined || !this.#isWatcher(nodeRef.node)) {
      this.#newClients = [];
      return leader.forget();
    }
    await leader.check(nodeRef.datacenter, signal);
    this.#newClients = await findNewClients(consul, nodeRef.datacenter, this.#withoutSidecar(), { signal });
  }

  /** Rejects with ConsulError or NomadError. */
  async checkEvictions(signal: AbortSignal): Promise<void> {
    const { self, evictions } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined) return;
    const members = this.#isWatcher(nodeRef.node) ? this.#withoutSidecar() : [];
    const names = members.filter(({ status }) => status === "alive").map(({ name }) => name);
    await evictions.update(nodeRef.datacenter, new Set(names), signal);
  }

  #withoutSidecar(): Member[] {
    const { peerRecords } = this.deps;
    return peerRecords.members.filter(({ name }) => peerRecords.nodes?.has(name) === false);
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
}

function namedClients(names: readonly string[]): { count: number; first: string[] } {
  // Consul allows any name, and one that a record cannot hold would stop this node's publishing.
  const first = names
    .toSorted()
    .slice(0, MAX_NAMED_CLIENTS)
    .map((name) => sanitizeText(name));
  return { count: names.length, first };
}
