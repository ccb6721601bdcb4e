/**
 * Stores why a controller or a placer cannot lead. The reason has its own key, because Consul deletes the lock's value
 * with the leader's session.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { LeaderProblem } from "../../../beacon/records/codecs/watchdog-codec.js";
import { sanitizeText } from "../../../base/fields.js";

/** The watchdog signs the problem into a record, which cannot hold every text. */
const recordText = json.mapped(json.string, (text) => sanitizeText(text));
const leaderProblem = json.versioned(
  json.object({ host: recordText, isController: json.boolean, isRefused: json.boolean, error: recordText }),
);

export function leaderProblemKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}leader-problem`;
}

export function encodeLeaderProblem(problem: LeaderProblem): string {
  return JSON.stringify({ v: 1, ...problem });
}

/** Rejects with ConsulError. */
export async function readLeaderProblem(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  options?: CallOptions,
): Promise<LeaderProblem | undefined> {
  const { value: entry } = await consul.kvGet(leaderProblemKey(datacenter), options);
  return json.parse(entry?.value, leaderProblem);
}
