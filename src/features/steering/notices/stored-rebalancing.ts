/**
 * Stores in Consul KV the last report on rebalancing, and what the next one needs. The placement leader writes the value,
 * and the incidents' writer sends the report. Times are Unix milliseconds.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";

export type StoredRebalancing = ReturnType<typeof storedRebalancing.read>;
const storedRebalancing = json.object({
  /** The report covers the moves that began before `atMs`. */
  report: json.optional(
    json.object({
      atMs: json.time,
      sinceMs: json.time,
      /** The start of the last move. The first one began at `sinceMs`. Absent if nothing has moved. */
      untilMs: json.optional(json.time),
      lines: json.array(json.text),
    }),
  ),
  /** The start of the first move after that report. */
  roundSinceMs: json.optional(json.time),
  /** The jobs that wait to be rebalanced, by jobKey(). */
  waiting: json.arrayOrEmpty(json.object({ key: json.text, sinceMs: json.time })),
});

export function rebalancingKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}rebalancing`;
}

/** An invalid value counts as empty. `index` is for a check-and-set. Rejects with ConsulError. */
export async function readRebalancing(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options?: CallOptions) {
  const { value: entry } = await consul.kvGet(rebalancingKey(datacenter), options);
  return {
    rebalancing: json.parse(entry?.value, storedRebalancing) ?? storedRebalancing.read({}),
    index: entry?.modifyIndex ?? "0",
  };
}
