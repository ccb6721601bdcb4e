/**
 * Finds the sidecars that Nomad has stopped and not replaced: evicted to make room for another job, or lost because their
 * client missed its heartbeats. In Consul, both look like a sidecar that was drained, excluded or updated, so only Nomad
 * can tell.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import type { HoldableClient } from "../../../agents/nomad/steering/stuck-job.js";
import { SIDECAR_JOB } from "../../../beacon/diagnosis/summary/members.js";
import { pinKey, pinsPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";

/** Nomad is asked no more often than this, also while an update restarts one sidecar after another. */
const QUERY_INTERVAL_MS = 60_000;

export interface EvictedSidecar {
  node: string;
  /** Empty if the evicting job is unknown. */
  job: string;
}

export interface LostSidecar {
  node: string;
  client: HoldableClient;
  /** The time at which the client was first seen ready without its sidecar. */
  sinceMs: number;
}

export interface StoppedSidecarsDeps {
  consul: Pick<ConsulApi, "kvKeys">;
  nomad: Pick<NomadConnection, "evictions" | "clients"> & {
    steering: Pick<NomadConnection["steering"], "client">;
  };
  clock: Pick<Clock, "monoMs" | "nowMs">;
}

/** `readySinceMs` is undefined while the client is still down. */
type Lost = Omit<LostSidecar, "sinceMs"> & { readySinceMs?: number | undefined };

export class StoppedSidecars {
  /** These nodes have lacked a sidecar since before the last query, so they need no further one. */
  #explained = new Set<string>();
  /** Both maps are keyed by client ID. They outlast the stopped allocations, which Nomad collects. */
  readonly #evicted = new Map<string, EvictedSidecar>();
  readonly #lost = new Map<string, Lost>();
  #queriedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: StoppedSidecarsDeps) {}

  get evicted(): EvictedSidecar[] {
    return [...this.#evicted.values()];
  }

  /** The lost sidecars of clients that are ready again. The longest wait comes first. */
  get lost(): LostSidecar[] {
    return [...this.#lost.values()]
      .flatMap(({ node, client, readySinceMs: sinceMs }) => (sinceMs === undefined ? [] : { node, client, sinceMs }))
      .sort((a, b) => a.sinceMs - b.sinceMs || a.node.localeCompare(b.node));
  }

  /** Takes the names of the members without a sidecar. Rejects with ConsulError or NomadError. */
  async update(datacenter: string, withoutSidecar: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    this.#explained = this.#explained.intersection(withoutSidecar);
    this.#forget((_, node) => !withoutSidecar.has(node));
    const unexplained = withoutSidecar.difference(this.#explained);
    if (unexplained.size === 0 && this.#isEmpty) return;
    if (clock.monoMs() - this.#queriedAtMs < QUERY_INTERVAL_MS) return;
    this.#queriedAtMs = clock.monoMs();

    const pinned = await this.#pinnedOf(datacenter, unexplained, signal);
    // An eviction is final, but a lost sidecar can get a replacement that fails to start.
    if (pinned.size > 0 || this.#lost.size > 0) await this.#readAllocations(pinned, signal);
    this.#explained = new Set(withoutSidecar);
    if (!this.#isEmpty) await this.#readClients(signal);
  }

  get #isEmpty(): boolean {
    return this.#evicted.size + this.#lost.size === 0;
  }

  #forget(isOver: (clientId: string, node: string) => boolean): void {
    for (const stopped of [this.#evicted, this.#lost])
      for (const [clientId, { node }] of stopped) if (isOver(clientId, node)) stopped.delete(clientId);
  }

  /** A node without a pinned key has never had a sidecar. */
  async #pinnedOf(datacenter: string, nodes: ReadonlySet<string>, signal: AbortSignal): Promise<ReadonlySet<string>> {
    if (nodes.size === 0) return nodes;
    const { value: keys } = await this.deps.consul.kvKeys(pinsPrefix(datacenter), { consistency: "stale", signal });
    const pins = new Set(keys);
    return new Set(nodes.values().filter((node) => pins.has(pinKey(datacenter, node))));
  }

  /** Adds the stopped sidecars of these nodes, and drops the lost ones that Nomad has replaced. */
  async #readAllocations(nodes: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { evictions, steering } = this.deps.nomad;
    for (const allocation of await evictions.newestAllocations(SIDECAR_JOB, { signal })) {
      const { clientId, isLost } = allocation;
      const evictorId = allocation.isEvicted ? allocation.evictorId : undefined;
      if (!isLost) this.#lost.delete(clientId);
      if (!isLost && evictorId === undefined) continue;
      if (nodes.size === 0 || this.#evicted.has(clientId) || this.#lost.has(clientId)) continue;
      const client = await undefinedOnError("not-found", steering.client(clientId, { signal }));
      if (client?.consulNode === undefined || !nodes.has(client.consulNode)) continue;
      const node = client.consulNode;
      if (evictorId === undefined) this.#lost.set(clientId, { node, client });
      else this.#evicted.set(clientId, { node, job: await this.#jobOf(evictorId, signal) });
    }
  }

  async #jobOf(allocationId: string, signal: AbortSignal): Promise<string> {
    const reading = undefinedOnError("permission", this.deps.nomad.evictions.jobOfAllocation(allocationId, { signal }));
    return (await undefinedOnError("not-found", reading)) ?? "";
  }

  /** A client that has been excluded, drained or removed since then should have no sidecar. */
  async #readClients(signal: AbortSignal): Promise<void> {
    const { nomad, clock } = this.deps;
    const excluded = await nomad.evictions.excludedClients(SIDECAR_JOB, { signal });
    const clients = await nomad.clients({ signal });
    const wanted = new Map(
      clients.filter(({ id, isEligible }) => isEligible && !excluded.includes(id)).map((one) => [one.id, one]),
    );
    this.#forget((clientId) => !wanted.has(clientId));
    for (const [clientId, lost] of this.#lost)
      lost.readySinceMs = wanted.get(clientId)?.isReady ? (lost.readySinceMs ?? clock.nowMs()) : undefined;
  }
}
