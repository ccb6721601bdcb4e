/**
 * Deletes the KV records of nodes that left the cluster long ago. Their pins and key rotations stay, so that nobody can
 * take over their names, unless an operator deletes the pins. Traffic reports, decisions and policies also stay.
 */
import type { CatalogNode, ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { listSubPrefixes, rejectIfFilteredByAcl, filteredByAclError } from "../../../agents/consul/complete-read.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import { NODES_PREFIX, pinKey, pinsPrefix, stateKey, usagePrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../self/self.js";
import { verifyStoredState } from "./verification-cache.js";

export const DEAD_AFTER_DAYS = 7;
/** One call deletes the records of at most this many nodes. */
export const MAX_NODES_PER_CLEANUP = 100;

type ConsulKv = Pick<ConsulApi, "nodes" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;

export interface DeadRecordsOptions extends ReadOptions {
  datacenter: string;
  nowMs: number;
  /** If this is true, the nodes are only listed and nothing is deleted. */
  dryRun?: boolean;
}

/**
 * Deletes the records of nodes that are not in Consul's catalog and whose state expired over a week ago. Returns their
 * names. Rejects with ConsulError.
 */
export async function removeDeadRecords(
  consul: ConsulKv,
  { nowMs, dryRun = false, ...options }: DeadRecordsOptions,
): Promise<string[]> {
  const consistent = { ...options, consistency: "consistent" } as const;
  const storedNodes = await listSubPrefixes(consul, NODES_PREFIX, consistent);
  const inCatalog = await readMemberNames(consul, consistent);
  const removed: string[] = [];
  for (const node of storedNodes.filter((name) => !inCatalog.has(name))) {
    if (removed.length === MAX_NODES_PER_CLEANUP) break;
    const { value } = await consul.kvGet(stateKey(node), options);
    const opened = verifyStoredState(value, { node, datacenter: options.datacenter });
    if (!opened.ok) continue;
    const { issuedAtMs, validityMs } = opened.verified.record;
    if (nowMs - issuedAtMs - validityMs <= DEAD_AFTER_DAYS * 86_400_000) continue;
    if (!dryRun) {
      const { value: stored } = await consul.kvKeys(`${NODES_PREFIX}${node}/`, options);
      // The state is deleted last, so that the next call finishes the job after a failure.
      const others = stored.filter((key) => key !== stateKey(node));
      await applyInOrder(consul, deleteOperations([...others, stateKey(node)]), options);
    }
    removed.push(node);
  }
  return removed;
}

/**
 * Deletes from KV the pins of the nodes that are neither in Consul's catalog nor have a record or a traffic report.
 * The result also has the nodes that remain. Rejects with ConsulError.
 */
export async function removeDeadPins(
  consul: ConsulKv,
  { datacenter, dryRun = false }: Omit<DeadRecordsOptions, "nowMs">,
): Promise<{ removed: string[]; remaining: ReadonlySet<string> }> {
  const consistent = { datacenter, consistency: "consistent" } as const;
  const prefix = pinsPrefix(datacenter);
  // The pins are listed first, because a node is in the catalog before it writes its pin.
  const { value: keys } = await consul.kvKeys(prefix, consistent);
  const remaining = new Set([
    ...(await readMemberNames(consul, consistent)),
    ...(await readNamesWithData(consul, consistent)),
  ]);
  const removed = keys.map((key) => key.slice(prefix.length)).filter((node) => !remaining.has(node));
  const deletions = removed.map((node) => ({ delete: pinKey(datacenter, node) }));
  if (!dryRun) await applyInOrder(consul, deletions);
  return { removed, remaining };
}

/** Returns the names of the nodes that have a record or traffic data in KV. Rejects with ConsulError. */
export async function readNamesWithData(
  consul: Pick<ConsulApi, "kvKeys">,
  options: ReadOptions & { datacenter: string },
): Promise<Set<string>> {
  return new Set([
    ...(await listSubPrefixes(consul, NODES_PREFIX, options)),
    ...(await listSubPrefixes(consul, usagePrefix(options.datacenter), options)),
  ]);
}

/** Rejects with ConsulError, also if ACLs hide nodes. */
export async function readCatalogNodes(consul: Pick<ConsulApi, "nodes">, options: ReadOptions): Promise<CatalogNode[]> {
  const { value: nodes } = await rejectIfFilteredByAcl(consul.nodes(options), "catalog.nodes", "node:read");
  // Consul before 1.11 does not say that ACLs have hidden nodes, but a catalog always has the servers.
  if (nodes.length === 0) throw filteredByAclError("catalog.nodes", "node:read");
  return nodes;
}

/** Returns the names of the nodes in Consul's catalog. Rejects like readCatalogNodes(). */
export async function readMemberNames(consul: Pick<ConsulApi, "nodes">, options: ReadOptions): Promise<Set<string>> {
  return new Set((await readCatalogNodes(consul, options)).map(({ node }) => node));
}

export interface DeadRecordsCleanupDeps {
  consul: ConsulKv & Pick<ConsulApi, "self">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "nodeRef" | "problems">;
  leader: { readonly isLeading: boolean };
  logger: { info(fields: object, message: string): void; debug(fields: object, message: string): void };
}

/**
 * Deletes dead records if this sidecar is the placement leader, for a cluster in which no sidecar records incidents
 * (features/pruning.ts). It does nothing if Consul has ACLs, because a leader's token may not delete them, or if the
 * local clock is wrong, because all records could seem old. Never rejects.
 */
export async function removeDeadRecordsIfLeader(deps: DeadRecordsCleanupDeps, signal: AbortSignal): Promise<void> {
  const { consul, clock, self, leader, logger } = deps;
  const { nodeRef, problems } = self;
  if (nodeRef === undefined || !leader.isLeading || problems.has("clock")) return;
  try {
    if ((await consul.self({ signal })).hasAcls) return;
    const { datacenter } = nodeRef;
    const nodes = await removeDeadRecords(consul, { datacenter, nowMs: clock.nowMs(), signal });
    if (nodes.length > 0) logger.info({ nodes }, "deleted the records of hosts that left Consul long ago");
  } catch (error) {
    logger.debug({ err: error }, "could not delete the records of hosts that left: trying again in an hour");
  }
}
