/** Caches the attributes and metadata of Nomad's clients, because Nomad returns them for only one client at a time. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../agents/for-each-concurrently.js";
import type { NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import type { JobLayout } from "./own-rules.js";

export interface ClientPropertiesDeps {
  nomad: Pick<NomadEligibility, "client">;
  clock: Pick<Clock, "monoMs">;
}

const TTL_MS = 900_000;
const MAX_CONCURRENT_READS = 4;

export class ClientProperties {
  readonly #byClient = new Map<string, { properties: ReadonlyMap<string, string> | undefined; atMonoMs: number }>();

  constructor(private readonly deps: ClientPropertiesDeps) {}

  /** Returns a lookup for these clients. Rejects with NomadError. */
  async read(clientIds: readonly string[], signal: AbortSignal): Promise<JobLayout["propertyOf"]> {
    const { nomad, clock } = this.deps;
    for (const [id, { atMonoMs }] of this.#byClient) if (clock.monoMs() - atMonoMs >= TTL_MS) this.#byClient.delete(id);
    const missing = [...new Set(clientIds)].filter((id) => !this.#byClient.has(id));
    await forEachConcurrently(missing, MAX_CONCURRENT_READS, async (id) => {
      const client = await undefinedOnError("not-found", nomad.client(id, { signal }));
      this.#byClient.set(id, { properties: client?.properties, atMonoMs: clock.monoMs() });
    });
    return (id, attribute) => this.#byClient.get(id)?.properties?.get(attribute);
  }
}
