/**
 * An install stores in Consul KV which clients it serves. It uses one of two keys, because releases 0.9 and 0.10 take the
 * mere existence of `skipped-nodes` to mean that new clients need another run.
 */
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { skippedNodesKey, unattendedScopeKey } from "../../../beacon/records/consul-documents.js";
import { type InstallScope, installScope } from "./scope.js";

export interface StoredScope {
  /** True if a new client gets its sidecar without another run of the install. */
  isUnattended: boolean;
  /** Undefined after an install of release 0.9, which stores only `skippedNodes`. */
  scope: InstallScope | undefined;
  /** The Consul nodes that the install saw and left without a sidecar. Empty if it is unattended. */
  skippedNodes: readonly string[];
}

type KvWriter = Pick<ConsulApi, "kvPut" | "kvDelete">;

const skippedNodes = json.object({ nodes: json.array(json.string), scope: json.optional(installScope) });

/** Stores the scope of an install whose new clients need another run. Rejects with ConsulError. */
export async function storeSkippedNodes(
  consul: KvWriter,
  datacenter: string,
  nodes: readonly string[],
  scope?: InstallScope,
): Promise<void> {
  await consul.kvPut(
    skippedNodesKey(datacenter),
    JSON.stringify(skippedNodes.read({ nodes: nodes.toSorted(), scope })),
  );
  await consul.kvDelete(unattendedScopeKey(datacenter));
}

/** Rejects with ConsulError. */
export async function storeUnattendedScope(consul: KvWriter, datacenter: string, scope: InstallScope): Promise<void> {
  await consul.kvPut(unattendedScopeKey(datacenter), JSON.stringify(installScope.read(scope)));
  await consul.kvDelete(skippedNodesKey(datacenter));
}

/** Rejects with ConsulError. */
export async function deleteStoredScope(consul: Pick<ConsulApi, "kvDelete">, datacenter: string): Promise<void> {
  await consul.kvDelete(unattendedScopeKey(datacenter));
  await consul.kvDelete(skippedNodesKey(datacenter));
}

/** Returns undefined without an install, and after an unattended one of 0.10 or earlier. Rejects with ConsulError. */
export async function readStoredScope(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  options: ReadOptions,
): Promise<StoredScope | undefined> {
  const read = async (key: string) => (await consul.kvGet(key, options)).value?.value;
  // This key wins, because an install of an earlier release leaves the other one behind.
  const skipped = json.parse(await read(skippedNodesKey(datacenter)), skippedNodes);
  if (skipped !== undefined) return { isUnattended: false, scope: skipped.scope, skippedNodes: skipped.nodes };
  const scope = json.parse(await read(unattendedScopeKey(datacenter)), installScope);
  return scope && { isUnattended: true, scope, skippedNodes: [] };
}
