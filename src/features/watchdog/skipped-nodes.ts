/**
 * Finds the clients that wait for another `hypercore install`. If an install cannot serve new clients unattended, it
 * stores in Consul KV which nodes it saw and left without a sidecar. Any other client without one has joined since.
 */
import type { CallOptions, ConsulApi, Member } from "../../agents/consul/api.js";
import * as json from "../../beacon/json/json-fields.js";
import { pinKey, pinsPrefix, skippedNodesKey } from "../../beacon/records/consul-documents.js";

const skippedNodes = json.property("nodes", json.array(json.string));

/** An empty list is stored too, because only the key says that new clients need a run. Rejects with ConsulError. */
export async function storeSkippedNodes(
  consul: Pick<ConsulApi, "kvPut">,
  datacenter: string,
  nodes: readonly string[],
): Promise<void> {
  await consul.kvPut(skippedNodesKey(datacenter), JSON.stringify({ nodes: nodes.toSorted() }));
}

/** Rejects with ConsulError. */
export function deleteSkippedNodes(consul: Pick<ConsulApi, "kvDelete">, datacenter: string): Promise<void> {
  return consul.kvDelete(skippedNodesKey(datacenter));
}

/** Returns the names of the waiting clients among these members, which have no sidecar. Rejects with ConsulError. */
export async function findNewClients(
  consul: Pick<ConsulApi, "kvGet" | "kvKeys">,
  datacenter: string,
  withoutSidecar: readonly Member[],
  { signal }: CallOptions,
): Promise<string[]> {
  const clients = withoutSidecar.filter(({ status, serverId }) => status === "alive" && serverId === undefined);
  if (clients.length === 0) return [];
  const options = { consistency: "stale", signal } as const;
  const { value: entry } = await consul.kvGet(skippedNodesKey(datacenter), options);
  const stored = json.parse(entry?.value, skippedNodes);
  if (stored === undefined) return [];
  const skipped = new Set(stored);
  const unseen = clients.map(({ name }) => name).filter((name) => !skipped.has(name));
  if (unseen.length === 0) return [];
  // A sidecar that has only stopped, as during an update, leaves its pin behind.
  const pins = new Set((await consul.kvKeys(pinsPrefix(datacenter), options)).value);
  return unseen.filter((name) => !pins.has(pinKey(datacenter, name))).sort();
}
