/**
 * Deletes from KV the records of hosts that are gone. Their pinned keys and key rotations stay, so that nobody can take
 * their names. Also not deleted: traffic reports, decisions and policies.
 */
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import { folderNames, requireComplete } from "../../agents/consul/complete-read.js";
import { applyInOrder } from "../../agents/consul/kv-transactions.js";
import { NODES_PREFIX, stateKey } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import { readStored } from "./received-records.js";

export const GONE_DAYS = 7;
/** Of one call. */
export const MOST_HOSTS = 100;

type Kv = Pick<ConsulApi, "nodes" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;

export interface DeadRecordsOptions extends ReadOptions {
  datacenter: string;
  /** Unix time. */
  nowMs: number;
  /** Deletes nothing. */
  dryRun?: boolean;
}

/**
 * Of hosts that Consul's catalog does not have, and whose signed record expired long ago. Returns their names. Rejects
 * with ConsulError.
 */
export async function removeDeadRecords(
  consul: Kv,
  { nowMs, dryRun = false, ...options }: DeadRecordsOptions,
): Promise<string[]> {
  const consistent = { ...options, consistency: "consistent" } as const;
  const folders = await folderNames(consul, NODES_PREFIX, consistent);
  const { value: nodes } = await requireComplete(consul.nodes(consistent), "catalog.nodes", "node:read");
  const there = new Set(nodes.map(({ node }) => node));
  const removed: string[] = [];
  for (const node of folders.filter((name) => !there.has(name))) {
    if (removed.length === MOST_HOSTS) break;
    const { value } = await consul.kvGet(stateKey(node), options);
    const opened = readStored(value, { node, datacenter: options.datacenter });
    if (!opened.ok) continue;
    const { issuedAtMs, validityMs } = opened.verified.record;
    if (nowMs - issuedAtMs - validityMs <= GONE_DAYS * 86_400_000) continue;
    if (!dryRun) {
      const { value: stored } = await consul.kvKeys(`${NODES_PREFIX}${node}/`, options);
      // The signed record last: what a failure leaves is deleted by the next call.
      const others = stored.filter((key) => key !== stateKey(node));
      await applyInOrder(
        consul,
        [...others, stateKey(node)].map((key) => ({ delete: key })),
        options,
      );
    }
    removed.push(node);
  }
  return removed;
}

/**
 * For the sidecars that place: the leader of them does it, if Consul has no ACLs. With ACLs, only an operator's token
 * can. A clock that is ahead makes every record old. Never rejects.
 */
export async function removeAsLeader(
  deps: {
    consul: Kv & Pick<ConsulApi, "self">;
    clock: Pick<Clock, "nowMs">;
    self: Pick<Self, "nodeRef" | "problems">;
    leader: { readonly isLeading: boolean };
    logger: { info(fields: object, message: string): void; debug(fields: object, message: string): void };
  },
  signal: AbortSignal,
): Promise<void> {
  const { consul, clock, self, leader, logger } = deps;
  const { nodeRef: place, problems } = self;
  if (place === undefined || !leader.isLeading || problems.has("clock")) return;
  try {
    if ((await consul.self({ signal })).hasAcls) return;
    const { datacenter } = place;
    const nodes = await removeDeadRecords(consul, { datacenter, nowMs: clock.nowMs(), signal });
    if (nodes.length > 0) logger.info({ nodes }, "deleted the records of hosts that left Consul long ago");
  } catch (error) {
    logger.debug({ err: error }, "could not delete the records of hosts that left: trying again in an hour");
  }
}
