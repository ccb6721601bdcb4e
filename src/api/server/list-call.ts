/** Implements ClusterService.List, which returns every node with its signed records. */
import { encodedListOf } from "../messages/contract.js";
import { AS_BYTES, ClusterServiceDefinition } from "../messages/service-definition.js";
import type { CallContext } from "./calls.js";
import type { ClusterReader } from "./cluster-reader.js";

export const ListDefinition = { ...ClusterServiceDefinition.List, ...AS_BYTES };

export function listCall(reader: ClusterReader) {
  return async (_request: unknown, { signal }: CallContext) =>
    encodedListOf(await reader.list({ signal }), reader.silent?.(), reader.cache);
}
