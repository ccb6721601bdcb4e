/** Deletes the expired traffic reports and monthly totals of nodes that have left. Other nodes delete their own. */
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { readKeys } from "../../../agents/consul/complete-read.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import {
  type DeadRecordsOptions,
  MAX_NODES_PER_CLEANUP,
  readMemberNames,
} from "../../../sidecar/watch/records/dead-records.js";
import { findSpareReports, isBeforeLastMonth, mayHaveSpareReports } from "./expiry.js";
import { listUsageKeys, periodStarts } from "./stored-usage.js";

type Kv = Pick<ConsulApi, "nodes" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;

/** Returns the names of the nodes that had expired data. Rejects with ConsulError. */
export async function removeExpiredUsage(
  consul: Kv,
  { nowMs, dryRun = false, ...call }: DeadRecordsOptions,
): Promise<string[]> {
  const options = { ...call, consistency: "consistent" } as const;
  const keysByNode = await listUsageKeys(consul, call.datacenter, undefined, options);
  if (keysByNode.size === 0) return [];
  const members = await readMemberNames(consul, options);
  const pruned: string[] = [];
  for (const [node, keys] of keysByNode) {
    if (pruned.length === MAX_NODES_PER_CLEANUP) break;
    const expired = members.has(node) ? [] : await findExpiredKeys(consul, keys, nowMs, options);
    if (expired.length === 0) continue;
    if (!dryRun) await applyInOrder(consul, deleteOperations(expired), call);
    pruned.push(node);
  }
  return pruned;
}

/** Everything before last month has expired. So has a report that a total contains, a week after the node's last one. */
async function findExpiredKeys(
  consul: Kv,
  keys: readonly string[],
  nowMs: number,
  options: ReadOptions,
): Promise<string[]> {
  const documents = mayHaveSpareReports(periodStarts(keys), nowMs) ? await readKeys(consul, keys, options) : [];
  const spare = findSpareReports(documents, nowMs);
  return keys.filter((key) => spare.has(key) || isBeforeLastMonth(key, nowMs));
}
