/**
 * Reads from KV what a bill needs, one node at a time: first the names, and then only the documents in the range. The
 * sidecar runs it for commands and the web UI, and the command line runs it with --consul.
 */
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { listKeys, readKeys } from "../../../agents/consul/complete-read.js";
import { groupByKey } from "../../../base/group-by.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { containsPeriod, isWithinQuery, parseMonthStart } from "../../../beacon/proofs/monthly-total.js";
import {
  isInheritedUsageKey,
  matchesUsageQuery,
  parseUsageKey,
  type UsageQuery,
} from "../../../beacon/proofs/usage-record.js";
import { usagePrefix } from "../../../beacon/records/consul-documents.js";
import type { AllowListStore } from "../../../beacon/trust/allow-list.js";
import { isTrusted } from "../../../beacon/trust/node-view.js";
import { verifyPinTerms } from "../../../beacon/trust/pin-terms.js";
import { type Pin, PinStore } from "../../../beacon/trust/pins.js";
import { type TrustMode, TrustPolicy } from "../../../beacon/trust/trust-policy.js";
import { readInstances, syncPins } from "../../../sidecar/watch/catalog.js";
import { readCatalogNodes } from "../../../sidecar/watch/records/dead-records.js";
import { RotationReader } from "../../../sidecar/watch/trust/rotation-reader.js";
import { findJoblessNodes } from "./jobless-nodes.js";
import { type NodeKeys, type NodeUsage, VerifiedUsage } from "./verify.js";

export interface BillQuery extends UsageQuery {
  /** With `if-needed`, a monthly total is read only if some of its traffic reports have expired. */
  monthlyTotals: "never" | "if-needed" | "always";
}

export interface UsageStore {
  consul: Pick<ConsulApi, "nodes" | "nodeEntry" | "members" | "serviceInstances" | "kvGet" | "kvList" | "kvKeys">;
  datacenter: string;
  trust: { mode: TrustMode; lists: AllowListStore };
  /** The reader's own pins take precedence over those in KV. */
  pins: readonly Pin[];
  nowMs: number;
}

/**
 * Yields each node that is in the catalog, or that left during or after the range. A node that runs no jobs and never had
 * a sidecar is left out, unless the query names it. If the node is only assumed to run no jobs, it is yielded with
 * `isAssumedJobless`. Rejects with ConsulError.
 */
export async function* readStoredUsage(
  store: UsageStore,
  query: BillQuery,
  options: ReadOptions = {},
): AsyncGenerator<NodeUsage> {
  const { consul, datacenter } = store;
  const keysByNode = await listUsageKeys(consul, datacenter, query.node, options);
  const catalog = await readCatalogNodes(consul, options);
  const members = new Set(catalog.map(({ node }) => node));
  const instances = await readInstances(consul, { ...options, ...omitUndefined({ node: query.node }) });
  const running = new Set(
    instances.value.filter(({ checks }) => checks.every(({ status }) => status !== "critical")).map(({ node }) => node),
  );
  const hasSidecar = new Set([...keysByNode.keys(), ...instances.value.map(({ node }) => node)]);
  const withoutSidecar = query.node === undefined ? [...members].filter((node) => !hasSidecar.has(node)) : [];
  const jobless = await findJoblessNodes(consul, catalog, new Set(withoutSidecar), options);
  const { keysOf, isPinned } = await readNodeKeys(
    store,
    [...keysByNode.keys(), ...jobless.known, ...jobless.assumed],
    options,
  );
  for (const node of query.node === undefined ? new Set([...keysByNode.keys(), ...members]) : [query.node]) {
    // A pin outlives its sidecar, so it shows that the node once had one.
    if (jobless.known.has(node) && !isPinned(node)) continue;
    const keys = keysByNode.get(node) ?? [];
    const newestMs = Math.max(...periodStarts(keys));
    const isGone = !members.has(node) && Number.isFinite(newestMs);
    if (isGone && newestMs < query.fromMs) continue;
    const isRunning = running.has(node) || (query.toMs > 0 && newestMs >= query.toMs);
    const state: NodeUsage["state"] = isRunning ? "running" : isGone ? "left" : "stopped";
    const isAssumedJobless = jobless.assumed.has(node) && !isPinned(node);
    const usage = { node, datacenter, state, isAssumedJobless, ...keysOf(node) };
    yield { documents: await readDocuments(consul, usage, keys, query, options), ...usage };
  }
}

/** Returns the KV keys of the reports and totals of one node or all, by node. Rejects with ConsulError. */
export async function listUsageKeys(
  consul: Pick<ConsulApi, "kvKeys">,
  datacenter: string,
  node: string | undefined,
  options: ReadOptions,
): Promise<ReadonlyMap<string, string[]>> {
  const keys = await listKeys(consul, usagePrefix(datacenter, node), options);
  return groupByKey(
    keys.filter((key) => (parseUsageKey(key) ?? parseMonthStart(key)) !== undefined),
    (key) => key.slice(usagePrefix(datacenter).length).split("/", 1).join(),
  );
}

export function periodStarts(keys: readonly string[]): number[] {
  return keys.flatMap((key) => parseUsageKey(key)?.periodStartMs ?? []);
}

async function readDocuments(
  consul: UsageStore["consul"],
  usage: Omit<NodeUsage, "documents">,
  keys: readonly string[],
  query: BillQuery,
  options: ReadOptions,
): Promise<NodeUsage["documents"]> {
  const read = async (wanted: readonly string[]) =>
    (await readKeys(consul, wanted, options)).map(({ key, value }) => ({ name: key, value }));
  const isInRange = (periodStartMs: number | undefined): periodStartMs is number =>
    periodStartMs !== undefined && matchesUsageQuery(query, { node: usage.node, periodStartMs });
  // Under a reused name, one machine's total replaces no report of another, so only the reader can tell what is spare.
  const isReused = usage.terms !== undefined || keys.some(isInheritedUsageKey);
  const oldestMs = query.monthlyTotals === "always" || isReused ? Infinity : Math.min(...periodStarts(keys));
  const monthKeys = query.monthlyTotals === "never" ? [] : keys.filter((key) => isInRange(parseMonthStart(key)));
  const totals = (await read(monthKeys))
    .map((document) => ({
      document,
      total: new VerifiedUsage().addNode({ documents: [document], ...usage }).months[0]?.record,
    }))
    // A total that fails verification replaces no report. It is passed on, so that the reader names it.
    .filter(({ total }) => total === undefined || (isWithinQuery(total, query) && total.coverage.fromMs < oldestMs));
  const reportKeys = keys.filter((key) => {
    const startMs = parseUsageKey(key)?.periodStartMs;
    if (!isInRange(startMs)) return false;
    return isReused || !totals.some(({ total }) => total !== undefined && containsPeriod(total, startMs));
  });
  return [...totals.map(({ document }) => document), ...(await read(reportKeys))];
}

/** Finds the keys without the nodes' beacons, because a stopped sidecar has none. */
async function readNodeKeys(
  store: UsageStore,
  nodes: readonly string[],
  options: ReadOptions,
): Promise<{ keysOf: (node: string) => NodeKeys; isPinned: (node: string) => boolean }> {
  const { consul, datacenter, trust } = store;
  // The store is a copy, so that a sidecar does not save the pins of nodes that have left.
  const pins = new PinStore(store.pins);
  const policy = new TrustPolicy(trust.mode, pins, trust.lists, () => store.nowMs);
  if (nodes.length > 0) await syncPins(consul, datacenter, { pins, rotations: new RotationReader(), nodes }, options);
  const pinned = new Map(
    pins
      .all()
      .filter((pin) => pin.datacenter === datacenter)
      .map((pin) => [pin.node, pin.publicKey]),
  );
  const keysOf = (node: string): NodeKeys => {
    const trustedKey = [pinned.get(node), trust.lists.keyOf(node)].find((hex) => {
      if (hex === undefined) return false;
      const decision = policy.trustOf({ record: { node, datacenter }, key: { hex } });
      return isTrusted(decision.trust) && decision.refused === undefined;
    });
    const terms = verifyPinTerms(pins.pinOf(node, datacenter));
    return terms !== undefined && terms.record.predecessors.length > 0
      ? { trustedKey, terms, rotations: pins.allRotationsOf(node, datacenter) }
      : { trustedKey, rotations: pins.rotationsOf(node, datacenter) };
  };
  return { keysOf, isPinned: (node) => pinned.has(node) };
}
