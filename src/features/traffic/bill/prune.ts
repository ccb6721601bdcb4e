/** Deletes the expired traffic reports and monthly totals of nodes that have left. Other nodes delete their own. */
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { readKeys } from "../../../agents/consul/complete-read.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import { containsPeriod, MONTHLY_TOTAL, parseMonthStart } from "../../../beacon/proofs/monthly-total.js";
import { extractSignedUsageBytes, parseUsageKey } from "../../../beacon/proofs/usage-record.js";
import { verifyStatement } from "../../../beacon/records/envelope.js";
import { DAY_MS, startOfMonth } from "../../../beacon/text/time-text.js";
import {
  DEAD_AFTER_DAYS,
  type DeadRecordsOptions,
  MAX_NODES_PER_CLEANUP,
  readMemberNames,
} from "../../../sidecar/watch/records/dead-records.js";
import { listUsageKeys, periodStarts } from "./stored-usage.js";

type Kv = Pick<ConsulApi, "nodes" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;

/** Returns the names of the nodes that had expired data. Rejects with ConsulError. */
export async function removeExpiredUsage(
  consul: Kv,
  { datacenter, nowMs, dryRun = false }: DeadRecordsOptions,
): Promise<string[]> {
  const options = { datacenter, consistency: "consistent" } as const;
  const keysByNode = await listUsageKeys(consul, datacenter, undefined, options);
  if (keysByNode.size === 0) return [];
  const members = await readMemberNames(consul, options);
  const pruned: string[] = [];
  for (const [node, keys] of keysByNode) {
    if (pruned.length === MAX_NODES_PER_CLEANUP) break;
    const expired = members.has(node) ? [] : await findExpiredKeys(consul, keys, nowMs, options);
    if (expired.length === 0) continue;
    if (!dryRun) await applyInOrder(consul, deleteOperations(expired));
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
  const starts = periodStarts(keys);
  const newestMs = Math.max(...starts);
  const hasSpareReports = starts.length > 1 && nowMs - newestMs > DEAD_AFTER_DAYS * DAY_MS;
  const monthKeys = hasSpareReports ? keys.filter((key) => parseMonthStart(key) !== undefined) : [];
  const totals = (await readKeys(consul, monthKeys, options)).flatMap(({ value }) => {
    const opened = verifyStatement(MONTHLY_TOTAL, extractSignedUsageBytes(value) ?? new Uint8Array());
    return opened.ok ? opened.signed.record : [];
  });
  const lastMonthMs = startOfMonth(nowMs, -1);
  return keys.filter((key) => {
    const startMs = parseUsageKey(key)?.periodStartMs;
    if (startMs === undefined) return (parseMonthStart(key) ?? nowMs) < lastMonthMs;
    // The newest report stays, because it tells readers when the node left.
    return startMs < lastMonthMs || (startMs < newestMs && totals.some((total) => containsPeriod(total, startMs)));
  });
}
