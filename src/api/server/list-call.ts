/** Implements ClusterService.List, which returns every node with its signed records. */
import { ListEncoder } from "../messages/contract.js";
import { AS_BYTES, ClusterServiceDefinition } from "../messages/service-definition.js";
import type { CallContext } from "./calls.js";
import type { ClusterReader } from "./cluster-reader.js";

export const ListDefinition = { ...ClusterServiceDefinition.List, ...AS_BYTES };

export function listCall(reader: ClusterReader) {
  const encoder = new ListEncoder();
  return async (_request: unknown, { signal }: CallContext) =>
    encoder.encode(await reader.list({ signal }), reader.silent?.(), reader.cache);
}
