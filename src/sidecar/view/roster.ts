/**
 * The roster remembers what Consul forgets. Autopilot gives a dead server the same state as one that has left, and after
 * a power cut no agent knows the members that did not return. The writer of the incidents keeps the roster in KV
 * (features/incidents/store/roster-keeper.ts). It is not signed, so it can never make a live member count as missing.
 */
import type { ConsulApi, KvEntry, ReadOptions } from "../../agents/consul/api.js";
import * as json from "../../base/json/json-fields.js";
import { type RecordOf, trueOrAbsent } from "../../base/fields.js";

/** A later time has no date with four digits for the year. */
const MAX_TIME_MS = Date.UTC(9_999, 0);
const time = json.optional(json.checked<number>("a time", (ms) => json.count.read(ms) <= MAX_TIME_MS));

export type RosterEntry = RecordOf<typeof entryFields>;
const entryFields = {
  node: json.text,
  nodeId: json.string,
  address: json.string,
  /** The node has been absent since `sinceMs`. After a power cut, the writer notices that much later. */
  sinceMs: time,
  noticedAtMs: time,
  /** The node vanished while no agent ran that could have seen it fail. */
  hasNotReturned: trueOrAbsent,
  /** The server has left gracefully, was replaced, or was retired by an operator. */
  isRetired: trueOrAbsent,
};

export type Drain = RecordOf<typeof drainFields>;
const drainFields = {
  node: json.text,
  clientId: json.text,
  startedAtMs: json.time,
  /** The time in which the node may vanish without a message. Absent until the drain is complete. */
  window: json.optional(json.object({ fromMs: json.time, untilMs: json.time })),
  /** True if the client has been purged, replaced or made eligible since. */
  isFinal: trueOrAbsent,
};

export type Roster = RecordOf<typeof rosterFields>;
const rosterFields = {
  /** The number of servers that the cluster should have. */
  voters: json.count,
  /** The live servers, and those that have gone lately. */
  servers: json.array(json.object(entryFields)),
  missingClients: json.array(json.object(entryFields)),
  /** The last day's drains (features/incidents/store/drain-log.ts). A writer of release 0.10 drops them. */
  drains: json.lenient(json.array(json.object(drainFields))),
};

export function rosterKey(datacenter: string): string {
  return `ibrl/v1/incidents/${datacenter}/roster`;
}

/** Returns undefined if the value is absent or invalid. The writer then replaces it. */
export function decodeRoster(entry: KvEntry | null): Roster | undefined {
  return json.parse(entry?.value, json.object(rosterFields));
}

/** Rejects with ConsulError. */
export async function readRoster(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options: ReadOptions = {}) {
  return decodeRoster((await consul.kvGet(rosterKey(datacenter), options)).value);
}

/**
 * Works like readRoster, but returns undefined if the token may not read the key. Consul filters a list without an error,
 * whereas an agent logs each denied read of a single key.
 */
export async function readRosterIfAllowed(
  consul: Pick<ConsulApi, "kvList">,
  datacenter: string,
  options: ReadOptions = {},
) {
  const key = rosterKey(datacenter);
  const { value } = await consul.kvList(key, { ...options, only: (found) => found === key });
  return decodeRoster(value[0] ?? null);
}
