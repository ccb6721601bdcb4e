/**
 * How long a new sidecar waits before its first write, so that a cluster whose sidecars all start at once stays below
 * the write limit. If the others run already, it does not wait: it asks some members at random for their states. One
 * without a current state is starting too, or has no sidecar.
 */
import type { ConsulApi } from "../../agents/consul/api.js";
import { documentFields, stateKey } from "../../beacon/records/consul-documents.js";
import { isPast } from "../../beacon/records/record.js";
import type { Runtime } from "../../runtime/runtime.js";
import { CLUSTER_WRITES_PER_S } from "../self/cadence.js";

/**
 * Pin, service with its check, and state. In a large cluster the first nodes write again before the last ones begin,
 * which is as much as one more.
 */
export const FIRST_WRITES = 4;
/** Random times crowd. So it takes twice the time. */
const SPREAD = 2;
/** How long the first writes of a whole cluster take, for each of its nodes. */
export const FIRST_WRITES_MS = (FIRST_WRITES * SPREAD * 1_000) / CLUSTER_WRITES_PER_S;
/** Somebody with the gossip key can invent members. */
const MAX_NODES = 10_000;
const ASKED = 8;

export interface FirstWriteDeps extends Pick<Runtime, "clock" | "random"> {
  consul: Pick<ConsulApi, "members" | "kvGet">;
}

/** In milliseconds. Rejects with ConsulError. */
export async function firstWriteDelayMs(
  { consul, clock, random }: FirstWriteDeps,
  own: string,
  publishIntervalMs: number,
  signal: AbortSignal,
): Promise<number> {
  const others = (await consul.members({ signal })).filter(({ name, status }) => name !== own && status === "alive");
  const allMs = Math.min(MAX_NODES, others.length + 1) * FIRST_WRITES_MS;
  if (allMs <= 2_000) return 0;
  const isCurrent = async (node: string): Promise<boolean> => {
    const { value } = await consul.kvGet(stateKey(node), { consistency: "stale", signal });
    const { issuedAt } = (documentFields(value?.value ?? new Uint8Array())["state"] ?? {}) as { issuedAt?: string };
    // Not verified: it only decides when to write. A running sidecar writes once in an interval, up to a tenth late.
    const [issuedAtMs, nowMs] = [Date.parse(issuedAt ?? ""), clock.nowMs()];
    return nowMs - issuedAtMs < 1.2 * publishIntervalMs && isPast(issuedAtMs, nowMs);
  };
  const asked = Array.from({ length: ASKED }, () =>
    isCurrent(others[Math.floor(random() * others.length)]?.name ?? ""),
  );
  const missing = (await Promise.all(asked)).filter((current) => !current).length;
  return random() * allMs * (missing / ASKED);
}
