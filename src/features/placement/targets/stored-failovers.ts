/**
 * Stores in Consul KV the last failovers of the policies' targets, and how the jobs followed them. The placement leader
 * writes the value, `cluster faults` lists it, and the incidents' writer sends it.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { selectorName } from "../../../policy/file/service-selector.js";
import { LEDGERS_PREFIX } from "../leader/ledger-key.js";

/** Release 0.16 stores this line instead of `isUnknown`. */
const STORED_UNKNOWN = /^The ranks are not up to date, so jobs may not have followed\./;

const storedOutcome = json.object({
  atMs: json.time,
  /** The message on how the jobs followed. It is empty if no job follows the target, or if the target moved again first. */
  lines: json.array(json.text),
  /** A sentence on how far the jobs had come when the target moved again. */
  interim: json.optional(json.text),
  /** True if the leader could not tell whether the jobs had followed. */
  isUnknown: json.optional(json.boolean),
  /**
   * The numbers of the following jobs' near and total allocations, at the time of the `lines`. Absent unless each side
   * had a client. Release 0.16 does not store it, and drops it when it writes the value.
   */
  near: json.optional(json.object({ count: json.count, total: json.count })),
});

/** Describes one move of a target. Without `from`, an entry can stand for all `count` moves, as release 0.15 stores them. */
export type Failover = ReturnType<typeof failover.read>;
const failover = json.object({
  selector: json.text,
  /** The ranked policies that have this target. */
  policies: json.array(json.text),
  /** Moves that follow one another before an outcome form a series. It began at the Unix time `sinceMs`, and has `count` so far. */
  sinceMs: json.time,
  count: json.count,
  movedAtMs: json.time,
  /** The host that the target moved to, and a phrase such as `on db-2, in zone-b`. */
  node: json.text,
  place: json.text,
  /** The host that the target left. For a DNS name it is a zone, and `to` has the new one. */
  from: json.optional(json.text),
  to: json.optional(json.text),
  /** The zones of the two hosts, as far as they are known. */
  fromZone: json.optional(json.text),
  toZone: json.optional(json.text),
  /**
   * The jobs that have had to move, by jobKey(), until the outcome is final. `places` is a hash of a job's clients until
   * those change, and `doneAtMs` is absent while the job is behind. `hasFailed` is true once a replacement has failed.
   */
  movers: json.arrayOrEmpty(
    json.object({
      key: json.text,
      places: json.optional(json.text),
      doneAtMs: json.optional(json.time),
      hasFailed: json.optional(json.boolean),
    }),
  ),
  /** The number of jobs that needed no move. */
  unmoved: json.optional(json.count),
  /** The first jobs that had not followed at the time of the outcome, and the number of all. */
  behind: json.optional(json.object({ count: json.count, first: json.array(json.text) })),
  /** True if a job had to wait for the end of a pause. */
  wasPaused: json.optional(json.boolean),
  outcome: json.optional(
    json.mapped(storedOutcome, (one) => (STORED_UNKNOWN.test(one.lines[0] ?? "") ? { ...one, isUnknown: true } : one)),
  ),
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
export function failoverLines(moved: Failover): [string, ...string[]] {
  const { selector, count, node, place, outcome } = moved;
  // A managed database keeps its host's name in another zone.
  const from = moved.from === node ? moved.fromZone : moved.from;
  const times = count > 1 ? ` ${count} times` : "";
  const origin = from === undefined ? "" : `${count > 1 ? ", last" : ""} from ${from}`;
  const details = outcomeText(outcome);
  return [`${selectorName(selector)} has moved${times}${origin}, and is now ${place}.`, ...details];
}

/** Returns the outcome's lines. The first one sums it up, and is the only one that quotes no job file. */
export function outcomeText(outcome: Failover["outcome"]): string[] {
  const { interim, lines = [], near } = outcome ?? {};
  if (interim !== undefined) return [interim];
  return lines.map((line, i) => (i === 0 && near ? `${line} Allocations: ${near.count} of ${near.total} near.` : line));
}
