/**
 * Finds the sidecars that Nomad has evicted to make room for another job. In Consul, an evicted sidecar looks like one
 * that was drained, excluded or updated, so only Nomad can tell.
 */
import { undefinedOnError } from "../../agents/agent-error.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import { SIDECAR_JOB } from "../../beacon/diagnosis/summary/members.js";
import { pinKey, pinsPrefix } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";

/** A watcher asks Nomad no more often than this, also while an update restarts one sidecar after another. */
const QUERY_INTERVAL_MS = 60_000;

export interface EvictedSidecar {
  node: string;
  /** Empty if the evicting job is unknown. */
  job: string;
}

export interface EvictionsDeps {
  consul: Pick<ConsulApi, "kvKeys">;
  nomad: Pick<NomadConnection, "evictions" | "clients"> & {
    steering: Pick<NomadConnection["steering"], "client">;
  };
  clock: Pick<Clock, "monoMs">;
}

export class Evictions {
  /** These nodes have lacked a sidecar since before the last query, so they need no further one. */
  #explained = new Set<string>();
  /** Keyed by client ID. It outlasts the evicted allocations, which Nomad collects. */
  readonly #evicted = new Map<string, EvictedSidecar>();
  #queriedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: EvictionsDeps) {}

  get sidecars(): EvictedSidecar[] {
    return [...this.#evicted.values()];
  }

  /** Takes the names of the live members without a sidecar. Rejects with ConsulError or NomadError. */
  async update(datacenter: string, withoutSidecar: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    this.#explained = new Set([...this.#explained].filter((node) => withoutSidecar.has(node)));
    for (const [clientId, { node }] of this.#evicted) if (!withoutSidecar.has(node)) this.#evicted.delete(clientId);
    const unexplained = [...withoutSidecar].filter((node) => !this.#explained.has(node));
    if (unexplained.length === 0 && this.#evicted.size === 0) return;
    if (clock.monoMs() - this.#queriedAtMs < QUERY_INTERVAL_MS) return;
    this.#queriedAtMs = clock.monoMs();

    if (unexplained.length > 0) {
      // A node without a pinned key has never had a sidecar.
      const pins = new Set((await consul.kvKeys(pinsPrefix(datacenter), { consistency: "stale", signal })).value);
      const pinned = new Set(unexplained.filter((node) => pins.has(pinKey(datacenter, node))));
      if (pinned.size > 0) await this.#addEvicted(pinned, signal);
      this.#explained = new Set(withoutSidecar);
    }
    if (this.#evicted.size > 0) await this.#dropUnwanted(signal);
  }

  async #addEvicted(nodes: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { evictions, steering } = this.deps.nomad;
    for (const { clientId, isEvicted, evictorId } of await evictions.newestAllocations(SIDECAR_JOB, { signal })) {
      if (!isEvicted || evictorId === undefined || this.#evicted.has(clientId)) continue;
      const node = (await undefinedOnError("not-found", steering.client(clientId, { signal })))?.consulNode;
      if (node === undefined || !nodes.has(node)) continue;
      const reading = undefinedOnError("permission", evictions.jobOfAllocation(evictorId, { signal }));
      this.#evicted.set(clientId, { node, job: (await undefinedOnError("not-found", reading)) ?? "" });
    }
  }

  /** A client that has been excluded, drained or removed since the eviction should have no sidecar. */
  async #dropUnwanted(signal: AbortSignal): Promise<void> {
    const { nomad } = this.deps;
    const excluded = await nomad.evictions.excludedClients(SIDECAR_JOB, { signal });
    const clients = await nomad.clients({ signal });
    const wanted = new Set(
      clients.filter(({ id, isEligible }) => isEligible && !excluded.includes(id)).map(({ id }) => id),
    );
    for (const clientId of this.#evicted.keys()) if (!wanted.has(clientId)) this.#evicted.delete(clientId);
  }
}
