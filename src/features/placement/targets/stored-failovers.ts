/**
 * Stores in Consul KV the last failovers of the policies' targets, and how the jobs followed them. The placement leader
 * writes the value, `cluster faults` lists it, and the incidents' writer sends it.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { selectorName } from "../../../policy/file/service-selector.js";
import { LEDGERS_PREFIX } from "../leader/ledger-key.js";

/** One entry covers all moves of a target until it has its `outcome`. */
export type Failover = ReturnType<typeof failover.read>;
const failover = json.object({
  selector: json.text,
  /** The ranked policies that have this target. */
  policies: json.array(json.text),
  /** The Unix times of the first move and of the last one. */
  sinceMs: json.time,
  movedAtMs: json.time,
  count: json.count,
  /** The host that the target moved to, and a phrase such as `on db-2, in zone-b`. */
  node: json.text,
  place: json.text,
  /** The jobs that have had to move, by jobKey(), until there is an outcome. `doneAtMs` is absent while a job moves. */
  movers: json.arrayOrEmpty(json.object({ key: json.text, doneAtMs: json.optional(json.time) })),
  /** The `lines` say how the jobs followed. There are none if no job follows the target. */
  outcome: json.optional(json.object({ atMs: json.time, lines: json.array(json.text) })),
});

export function failoversKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}failovers`;
}

export function isFailoversKey(key: string): boolean {
  return key === failoversKey(key.slice(LEDGERS_PREFIX.length).split("/")[0] ?? "");
}

/** The oldest failover comes first. An invalid value counts as empty. */
export function parseFailovers(value: Uint8Array | undefined): Failover[] {
  return json.parse(value, json.property("failovers", json.validItems(failover))) ?? [];
}

/** `index` is for a check-and-set. Rejects with ConsulError. */
export async function readFailovers(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options?: CallOptions) {
  const { value: entry } = await consul.kvGet(failoversKey(datacenter), options);
  return { failovers: parseFailovers(entry?.value), index: entry?.modifyIndex ?? "0" };
}

/** A service that Nomad has rescheduled moves too, so the first line does not speak of a failover. */
export function failoverLines({ selector, count, place, outcome }: Failover): [string, ...string[]] {
  const times = count > 1 ? ` ${count} times` : "";
  return [`${selectorName(selector)} has moved${times}, and is now ${place}.`, ...(outcome?.lines ?? [])];
}
