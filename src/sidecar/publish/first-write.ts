/**
 * Delays a new sidecar's first write, so that a cluster whose sidecars all start together stays within its budget of
 * Raft writes. The sidecar samples some members: the more of them lack a current state in KV, the longer its random
 * delay can be.
 */
import type { ConsulApi } from "../../agents/consul/api.js";
import { parseDocument, stateKey } from "../../beacon/records/consul-documents.js";
import { isNotInFuture } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import { CLUSTER_WRITES_PER_S } from "../self/cadence.js";
import * as json from "../../base/json/json-fields.js";

/**
 * A starting sidecar is assumed to make this many Raft writes. Three are its pin, its service and its state. The fourth
 * accounts for large clusters, where the first nodes write again before the last ones begin.
 */
export const STARTUP_WRITES_PER_NODE = 4;
/** Random start times form bursts, so the writes are spread over twice the time that the budget requires. */
const SPREAD_FACTOR = 2;
/** Each node adds this much to the period over which a cluster's first writes are spread. */
export const STARTUP_SPREAD_PER_NODE_MS = (STARTUP_WRITES_PER_NODE * SPREAD_FACTOR * 1_000) / CLUSTER_WRITES_PER_S;
/** The member count is capped because anyone with the gossip key can invent members. */
const MAX_NODES = 10_000;
const SAMPLE_SIZE = 8;

export interface FirstWriteDeps {
  clock: Pick<Clock, "nowMs">;
  random: () => number;
  consul: Pick<ConsulApi, "members" | "kvGet">;
}

/** Returns a random delay, or 0 if the cluster is small or the other sidecars already run. Rejects with ConsulError. */
export async function firstWriteDelayMs(
  { consul, clock, random }: FirstWriteDeps,
  own: string,
  publishIntervalMs: number,
  signal: AbortSignal,
): Promise<number> {
  const others = (await consul.members({ signal })).filter(({ name, status }) => name !== own && status === "alive");
  const spreadMs = Math.min(MAX_NODES, others.length + 1) * STARTUP_SPREAD_PER_NODE_MS;
  if (spreadMs <= 2_000) return 0;
  const isCurrent = async (node: string): Promise<boolean> => {
    const { value } = await consul.kvGet(stateKey(node), { consistency: "stale", signal });
    const issuedAt = value && parseDocument(value.value, json.property("state.issuedAt", json.string));
    // The signature is not checked, because the state only affects timing. The factor 1.2 allows for write jitter.
    const [issuedAtMs, nowMs] = [Date.parse(issuedAt ?? ""), clock.nowMs()];
    return nowMs - issuedAtMs < 1.2 * publishIntervalMs && isNotInFuture(issuedAtMs, nowMs);
  };
  const sample = Array.from({ length: SAMPLE_SIZE }, () =>
    isCurrent(others[Math.floor(random() * others.length)]?.name ?? ""),
  );
  const missing = (await Promise.all(sample)).filter((current) => !current).length;
  return random() * spreadMs * (missing / SAMPLE_SIZE);
}
