/** Finds the Nomad clients that wait for another `hypercore install`, and times their wait. */
import type { ConsulApi, Member } from "../../agents/consul/api.js";
import type { ClientDetails } from "../../agents/nomad/admin/clients.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import { firstNamesOf, type SignedNotice } from "../../beacon/records/codecs/watchdog-codec.js";
import { pinKey, pinsPrefix } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import { type InstallScope, reasonIncapable, reasonOutOfScope } from "../placement/install/scope.js";
import { readStoredScope } from "../placement/install/stored-scope.js";

const NOTICE_AFTER_MS = 600_000;
/** A watcher asks Nomad about this many names at once, and rests for the interval for each such query. */
const NAMES_PER_QUERY = 100;
const QUERY_INTERVAL_MS = 60_000;

export interface NewClientsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys">;
  nomad: Pick<NomadConnection, "clientsOnConsulNodes" | "clientDetails">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export class NewClients {
  /** The beginning of each wait, by the Consul node's name. The longest wait comes first. */
  readonly #waiting = new Map<string, { sinceMs: number; sinceMonoMs: number }>();
  /** False after an install of release 0.9, when a name can also be a host without Nomad. */
  #areNomadClients = false;
  #details = new Map<string, { modifyIndex: number; client: ClientDetails | undefined }>();
  #nextSearchAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: NewClientsDeps) {}

  get names(): string[] {
    return [...this.#waiting.keys()];
  }

  get notice(): SignedNotice | undefined {
    const [oldest] = this.#waiting.values();
    if (oldest === undefined || !this.#areNomadClients) return undefined;
    if (this.deps.clock.monoMs() - oldest.sinceMonoMs < NOTICE_AFTER_MS) return undefined;
    return { kind: "clients-waiting", sinceMs: oldest.sinceMs, reason: "", ...firstNamesOf(this.names) };
  }

  /** Takes the live members without a sidecar. Rejects with ConsulError or NomadError, and then keeps its result. */
  async update(datacenter: string, withoutSidecar: readonly Member[], signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    const members = withoutSidecar.filter(({ serverId }) => serverId === undefined).map(({ name }) => name);
    this.#retain(new Set(members));
    if (members.length === 0 || clock.monoMs() < this.#nextSearchAtMs) return;
    this.#nextSearchAtMs = clock.monoMs() + QUERY_INTERVAL_MS * Math.ceil(members.length / NAMES_PER_QUERY);
    const found = await this.#search(datacenter, members, signal);
    this.#retain(new Set(found));
    for (const name of found.sort())
      if (!this.#waiting.has(name)) this.#waiting.set(name, { sinceMs: clock.nowMs(), sinceMonoMs: clock.monoMs() });
  }

  #retain(names: ReadonlySet<string>): void {
    for (const name of this.#waiting.keys()) if (!names.has(name)) this.#waiting.delete(name);
  }

  async #search(datacenter: string, members: readonly string[], signal: AbortSignal): Promise<string[]> {
    const { consul } = this.deps;
    const options = { consistency: "stale", signal } as const;
    const stored = await readStoredScope(consul, datacenter, options);
    if (stored === undefined || stored.isUnattended) return [];
    // A sidecar that has only stopped, as during an update, leaves its pin behind.
    const pins = new Set((await consul.kvKeys(pinsPrefix(datacenter), options)).value);
    const names = members.filter((name) => !pins.has(pinKey(datacenter, name)));
    const { skippedNodes: nodes, scope } = stored;
    const clients = scope && (await this.#readClients(names, signal)).filter((one) => isServed(one, datacenter, scope));
    this.#areNomadClients = clients !== undefined;
    return names.filter((name) => clients?.some(({ consulNode }) => consulNode === name) ?? !nodes.includes(name));
  }

  /** Reads a client again only if it has changed, because one that the install leaves out is listed each time. */
  async #readClients(names: readonly string[], signal: AbortSignal): Promise<ClientDetails[]> {
    const { nomad } = this.deps;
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

function isServed(client: ClientDetails, datacenter: string, scope: InstallScope): boolean {
  const obstacle = reasonOutOfScope(client, scope) ?? reasonIncapable(client, datacenter, scope);
  return client.isReady && client.isEligible && obstacle === undefined;
}
