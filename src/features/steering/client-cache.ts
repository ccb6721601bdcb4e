/** Caches the attributes and metadata of Nomad's clients, because Nomad returns them for only one client at a time. */
import { undefinedOnError } from "../../agents/agent-error.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import type { NomadSteering } from "../../agents/nomad/steering/calls.js";
import type { NomadClient } from "../../agents/nomad/steering/clients.js";
import type { Clock } from "../../runtime/clock.js";

export interface ClientCacheDeps {
  nomad: Pick<NomadSteering, "client">;
  clock: Pick<Clock, "monoMs">;
}

/** These values rarely change. */
export type CachedClient = Pick<NomadClient, "properties" | "consulNode" | "consulDatacenter">;

const TTL_MS = 900_000;
const MAX_CONCURRENT_READS = 4;

export class ClientCache {
  readonly #byId = new Map<string, { client: CachedClient | undefined; atMonoMs: number }>();

  constructor(private readonly deps: ClientCacheDeps) {}

  /** Returns a lookup for these clients. Rejects with NomadError. */
  async read(ids: readonly string[], signal?: AbortSignal): Promise<(id: string) => CachedClient | undefined> {
    const { nomad, clock } = this.deps;
    for (const [id, { atMonoMs }] of this.#byId) if (clock.monoMs() - atMonoMs >= TTL_MS) this.#byId.delete(id);
    const missing = [...new Set(ids)].filter((id) => !this.#byId.has(id));
    await forEachConcurrently(missing, MAX_CONCURRENT_READS, async (id) => {
      const client = await undefinedOnError("not-found", nomad.client(id, { signal }));
      this.#byId.set(id, { client, atMonoMs: clock.monoMs() });
    });
    return (id) => this.#byId.get(id)?.client;
  }

  forget(id: string): void {
    this.#byId.delete(id);
  }
}
