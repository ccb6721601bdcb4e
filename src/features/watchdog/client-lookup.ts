/** Finds the Nomad clients beside some Consul agents, with little load on Nomad's servers. */
import type { ClientDetails } from "../../agents/nomad/admin/clients.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import { sanitizeText } from "../../base/fields.js";

/** A watcher asks Nomad about this many names at once, and rests for the interval for each such query. */
const NAMES_PER_QUERY = 100;
export const QUERY_INTERVAL_MS = 60_000;
const SHORT_ID_CHARS = 8;

export function restAfterLookupMs(names: number): number {
  return QUERY_INTERVAL_MS * Math.ceil(names / NAMES_PER_QUERY);
}

/** Returns an ID as Nomad's commands print it. */
export function shortId(id: string): string {
  return sanitizeText(id, SHORT_ID_CHARS);
}

export class ClientLookup {
  #details = new Map<string, { modifyIndex: number; client: ClientDetails | undefined }>();

  constructor(private readonly nomad: Pick<NomadConnection, "clientsOnConsulNodes" | "clientDetails">) {}

  /**
   * Reads a client again only if it has changed, because one that the install leaves out is listed each time. The result
   * can include clients on nodes with a similar name. Rejects with NomadError.
   */
  async clientsOn(names: readonly string[], signal: AbortSignal): Promise<ClientDetails[]> {
    const { nomad } = this;
    const listed = new Map<string, number>();
    for (let start = 0; start < names.length; start += NAMES_PER_QUERY) {
      const clients = await nomad.clientsOnConsulNodes(names.slice(start, start + NAMES_PER_QUERY), { signal });
      for (const { id, modifyIndex } of clients) listed.set(id, modifyIndex);
    }
    this.#details = new Map([...this.#details].filter(([id, { modifyIndex }]) => listed.get(id) === modifyIndex));
    for (const [id, modifyIndex] of listed)
      if (!this.#details.has(id)) this.#details.set(id, { modifyIndex, client: await nomad.clientDetails(id) });
    return [...this.#details.values()].flatMap(({ client }) => client ?? []);
  }
}
