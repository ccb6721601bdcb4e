/** Implements ClusterService.List, which returns every node with its signed records. */
import { ListEncoder } from "../messages/contract.js";
import { PRE_ENCODED_RESPONSE, ClusterServiceDefinition } from "../messages/service-definition.js";
import type { CallContext } from "./calls.js";
import type { ClusterReader } from "./cluster-reader.js";

export const ListDefinition = { ...ClusterServiceDefinition.List, ...PRE_ENCODED_RESPONSE };

export function listCall(reader: ClusterReader) {
  const encoder = new ListEncoder();
  return async (_request: unknown, { signal }: CallContext) =>
    encoder.encode(await reader.list({ signal }), reader.outages?.(), reader.cache);
}
