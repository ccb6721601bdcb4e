/**
 * The placement leader lists the hosts that run a policy's target and have no sidecar (features/steering/hosts/). The list
 * is not signed, so it has names but no addresses or ports.
 */
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import * as json from "../../base/json/json-fields.js";
import { MAX_TARGET_HOSTS } from "../../beacon/records/codecs/handshake-codec.js";
import { placementPrefix } from "../../beacon/records/consul-documents.js";
import { name, type RecordOf, text, trueOrAbsent } from "../../base/fields.js";
import { DAY_MS } from "../../base/text/time-text.js";

export const MAX_MEASURERS = 12;
const measurers = json.array(name, MAX_MEASURERS);

export type HostLocation = RecordOf<typeof locationFields>;
const locationFields = {
  /** The measurers of the nearest site. */
  near: measurers,
  rttUs: json.count,
  /** True if that site has led the others by more than noise. */
  isClear: json.boolean,
};

export type TargetHost = RecordOf<typeof hostFields>;
const hostFields = {
  node: name,
  nodeId: text,
  service: text,
  /** The measurers that the host has answered. The others can be behind a firewall. */
  reachedBy: measurers,
  location: json.optional(json.object(locationFields)),
  /** True if the host is in maintenance mode, or has lately stopped running a target. It only keeps its location. */
  isPaused: trueOrAbsent,
  /** Present once Consul has reported the agent as failed for a while. */
  down: json.optional(json.object({ sinceMs: json.time, isOnlyAgent: json.boolean })),
};

export type HostList = RecordOf<typeof listFields>;
const listFields = { writtenAtMs: json.time, measurers, hosts: json.array(json.object(hostFields), MAX_TARGET_HOSTS) };

export function targetHostsKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}target-hosts`;
}

/** Returns undefined if the list is absent or invalid, or if no leader has renewed it for a day. Rejects with ConsulError. */
export async function readTargetHosts(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  nowMs: number,
  options: ReadOptions = {},
): Promise<HostList | undefined> {
  const { value: entry } = await consul.kvGet(targetHostsKey(datacenter), options);
  const list = json.parse(entry?.value, json.object(listFields));
  return list !== undefined && Math.abs(nowMs - list.writtenAtMs) < DAY_MS ? list : undefined;
}
