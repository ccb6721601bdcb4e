/**
 * If an install cannot serve new clients unattended, it stores in Consul KV which clients it would serve. It also stores
 * the nodes that it saw and left without a sidecar, which is all that release 0.9 writes and reads.
 */
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import * as json from "../../beacon/json/json-fields.js";
import { skippedNodesKey } from "../../beacon/records/consul-documents.js";
import { type InstallScope, installScope } from "./install-scope.js";

const skippedNodes = json.object({ nodes: json.array(json.string), scope: json.optional(installScope) });

/** An empty list is stored too, because only the key says that new clients need a run. Rejects with ConsulError. */
export async function storeSkippedNodes(
  consul: Pick<ConsulApi, "kvPut">,
  datacenter: string,
  nodes: readonly string[],
  scope?: InstallScope,
): Promise<void> {
  await consul.kvPut(
    skippedNodesKey(datacenter),
    JSON.stringify(skippedNodes.read({ nodes: nodes.toSorted(), scope })),
  );
}

/** Rejects with ConsulError. */
export function deleteSkippedNodes(consul: Pick<ConsulApi, "kvDelete">, datacenter: string): Promise<void> {
  return consul.kvDelete(skippedNodesKey(datacenter));
}

/** Returns undefined if new clients need no further run. Rejects with ConsulError. */
export async function readSkippedNodes(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options: ReadOptions) {
  const { value: entry } = await consul.kvGet(skippedNodesKey(datacenter), options);
  return json.parse(entry?.value, skippedNodes);
}
