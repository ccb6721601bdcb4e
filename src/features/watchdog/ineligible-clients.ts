/**
 * Finds the Nomad clients that have lost their sidecar, and get no new one because they are ineligible. A forgotten drain
 * leaves a client in that state, and so does each reboot with `drain_on_shutdown`.
 */
import type { ConsulApi } from "../../agents/consul/api.js";
import type { ClientDetails } from "../../agents/nomad/admin/clients.js";
import { groupBy } from "../../base/group-by.js";
import {
  firstNamesOf,
  type IneligibleCause,
  type IneligibleReport,
} from "../../beacon/records/codecs/watchdog-codec.js";
import { pinKey, pinsPrefix } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import { reasonIncapable, reasonOutOfScope } from "../placement/install/scope.js";
import { readStoredScope } from "../placement/install/stored-scope.js";
import { type Ledger, readLedger } from "../steering/ledger.js";
import { type ClientLookup, restAfterLookupMs, shortId } from "./client-lookup.js";

export interface IneligibleClientsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys">;
  lookup: ClientLookup;
  clock: Pick<Clock, "monoMs">;
}

interface IneligibleClient {
  node: string;
  clientId: string;
  cause: IneligibleCause;
}

export class IneligibleClients {
  #clients: IneligibleClient[] = [];
  /** These nodes, such as dedicated servers, have never had a sidecar, and cause no further query. */
  #unpinned = new Set<string>();
  #nextSearchAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: IneligibleClientsDeps) {}

  get reports(): IneligibleReport[] {
    return groupBy(this.#clients, ({ cause }) => cause).map((group) => ({
      cause: group[0].cause,
      ...firstNamesOf(group.map(({ node }) => node)),
      clientId: shortId(group[0].clientId),
    }));
  }

  /**
   * Takes the names of the live members without a sidecar. Rejects with ConsulError, NomadError or LedgerError, and then
   * keeps its result.
   */
  async update(datacenter: string, withoutSidecar: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    this.#clients = this.#clients.filter(({ node }) => withoutSidecar.has(node));
    this.#unpinned = new Set([...this.#unpinned].filter((node) => withoutSidecar.has(node)));
    const nodes = [...withoutSidecar].filter((node) => !this.#unpinned.has(node)).sort();
    if (nodes.length === 0 || clock.monoMs() < this.#nextSearchAtMs) return;
    this.#nextSearchAtMs = clock.monoMs() + restAfterLookupMs(nodes.length);
    this.#clients = await this.#search(datacenter, nodes, signal);
  }

  async #search(datacenter: string, nodes: readonly string[], signal: AbortSignal): Promise<IneligibleClient[]> {
    const { consul, lookup } = this.deps;
    const options = { consistency: "stale", signal } as const;
    const { scope } = (await readStoredScope(consul, datacenter, options)) ?? {};
    if (scope === undefined) return [];
    const pins = new Set((await consul.kvKeys(pinsPrefix(datacenter), options)).value);
    for (const node of nodes) if (!pins.has(pinKey(datacenter, node))) this.#unpinned.add(node);
    const pinned = nodes.filter((node) => !this.#unpinned.has(node));
    const clients = (await lookup.clientsOn(pinned, signal)).filter(
      (client) =>
        client.isReady &&
        !client.isEligible &&
        (reasonOutOfScope(client, scope) ?? reasonIncapable(client, datacenter, scope)) === undefined,
    );
    if (clients.length === 0) return [];
    const { ledger } = await readLedger(consul, datacenter, options);
    return pinned.flatMap((node) => {
      const client = clients.find(({ consulNode }) => consulNode === node);
      return client === undefined ? [] : { node, clientId: client.id, cause: causeOf(client, ledger) };
    });
  }
}

function causeOf({ id, isDraining, wasDrained }: ClientDetails, { notes }: Ledger): IneligibleCause {
  if (isDraining) return "drain";
  const isHeld = notes.some(({ clientId, phase, isDryRun }) => clientId === id && phase !== "operator" && !isDryRun);
  return isHeld ? "ibrl" : wasDrained ? "drained" : "other";
}
