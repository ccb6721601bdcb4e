/**
 * Reads the sidecars from Consul's catalog and their pins from KV. Both the sidecar and the CLI use these functions.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import {
  CHECK_ID,
  SIGNED_BEACON_META_KEY,
  pinKey,
  pinsPrefix,
  SERVICE_NAME,
} from "../../beacon/records/consul-documents.js";
import { type RotationResult, parsePin, type Pin, type PinStore } from "../../beacon/trust/pins.js";
import type { NodeFault } from "../../beacon/trust/node-view.js";
import type { Registry, SidecarNodes } from "../../beacon/trust/registry.js";
import { reject } from "../../beacon/records/rejection.js";
import {
  type BlockingOptions,
  type Consistency,
  type ConsulApi,
  ConsulError,
  type KvEntry,
  type ReadResult,
  type ReadOptions,
  type ServiceInstance,
} from "../../agents/consul/api.js";
import type { RecordIntake } from "./records/record-intake.js";
import {
  MAX_CONCURRENT_READS,
  readServiceInstances,
  BoundedList,
  filteredByAclError,
} from "../../agents/consul/complete-read.js";
import { followNameReuse } from "./trust/name-reuse.js";
import type { RotationReader } from "./trust/rotation-reader.js";
import type { NodeRef } from "../self/self.js";

/** A pin has about 200 bytes, or 400 with its terms. Each predecessor adds about 60. */
export const MAX_PIN_BYTES = 4_096;

/**
 * Reads the sidecars' service instances. It filters by service ID, because anyone who may write the service can
 * register any number of other instances. Rejects with ConsulError.
 */
export function readInstances(
  consul: Pick<ConsulApi, "serviceInstances" | "nodes">,
  options: BlockingOptions & { node?: string } = {},
): Promise<ReadResult<ServiceInstance[]>> {
  return readServiceInstances(consul, SERVICE_NAME, `node:read, or service:read on "${SERVICE_NAME}"`, {
    ...options,
    serviceId: SERVICE_NAME,
  });
}

/**
 * Maps each node that has a sidecar to its fault according to Consul's checks, or to undefined if it is healthy.
 * `before` is the previous result, which tells since when a fault has lasted. `nowMs` is Unix time.
 */
export function sidecarFaultsByNode(
  instances: readonly ServiceInstance[],
  before: SidecarNodes = new Map(),
  nowMs = 0,
): SidecarNodes {
  const nodes = new Map<string, NodeFault | undefined>();
  for (const { node, checks } of instances) {
    if (nodes.has(node) && nodes.get(node) === undefined) continue; // One healthy instance is enough.
    const what = classifyFailingChecks(checks);
    const known = before.get(node);
    const sinceMs = known?.what === what ? known?.sinceMs : before.has(node) ? nowMs : undefined;
    const fault = { ...(sinceMs === undefined ? {} : { sinceMs }), ...(checks.some(isMaintenance) ? MAINTENANCE : {}) };
    nodes.set(node, what === undefined ? undefined : { what, ...fault });
  }
  return nodes;
}

/** `serfHealth` is Consul's own check of the node. The sidecar renews the TTL check of its service. */
function classifyFailingChecks(checks: ServiceInstance["checks"]): NodeFault["what"] | undefined {
  const failing = checks.filter(({ status }) => status !== "passing" && status !== "warning");
  if (failing.some(({ id }) => id === "serfHealth")) return "node-down";
  if (checks.length === 0 || failing.some(({ id }) => id === CHECK_ID)) return "sidecar-down";
  return failing.length > 0 ? "unhealthy" : undefined;
}

const MAINTENANCE = { isMaintenance: true } as const;

/** Returns true for the check that `consul maint -enable` adds to the node or to the sidecar's service. */
function isMaintenance({ id }: ServiceInstance["checks"][number]): boolean {
  return id === "_node_maintenance" || id === `_service_maintenance:${SERVICE_NAME}`;
}

/** Verification yields to the event loop after this many signatures. */
const SIGNATURES_PER_YIELD = 32;

/**
 * Passes the instances' health to the registry and their beacons to the intake. Invalid metadata affects only its own
 * node. `nowMs` is Unix time.
 */
export async function ingestInstances(
  instances: readonly ServiceInstance[],
  datacenter: string,
  registry: Registry,
  intake: RecordIntake,
  nowMs: number,
): Promise<void> {
  registry.sidecars = sidecarFaultsByNode(instances, registry.sidecars, nowMs);
  for (const [index, { node, meta, excessive }] of instances.entries()) {
    if (index % SIGNATURES_PER_YIELD === SIGNATURES_PER_YIELD - 1) await nextTurn();
    if (excessive === true) {
      registry.recordCatalogResult(
        node,
        reject("oversized", "this node has too many instances of IBRL's service in Consul's catalog"),
      );
      continue;
    }
    acceptServiceBeacon(intake, { node, datacenter }, meta);
  }
}

export function acceptServiceBeacon(intake: RecordIntake, origin: NodeRef, meta: ServiceInstance["meta"]): void {
  intake.accept(Buffer.from(meta[SIGNED_BEACON_META_KEY] ?? "", "base64"), { carrier: "meta", ...origin, meta });
}

/** The pins of `nodes` are needed. If `list` finds KV too large for so few nodes, no other pins are read. */
interface PinScope {
  nodes?: readonly string[] | undefined;
  list?: BoundedList;
}

/**
 * Updates the local pins from KV and applies key rotations. The result's `lacks` is the permission error if the token
 * may not read all pins. Only in that case is a node's key trusted on first use. Rejects with ConsulError.
 */
export async function syncPins(
  consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "nodeEntry">,
  datacenter: string,
  { pins, rotations, ...scope }: { pins: PinStore; rotations: RotationReader } & PinScope,
  options: ReadOptions = {},
): Promise<{ followed: RotationResult; lacks?: ConsulError }> {
  // A pin that is learned meanwhile, such as a new node's own, can be newer than this read, and is not deleted.
  const known = pins.deletedPins(datacenter, [], scope.nodes).map(({ node }) => node);
  let read = await catchMissingPermission(readPins(consul, datacenter, options, scope), (lacks) => ({
    pins: [],
    lacks,
  }));
  if (read.lacks === undefined && pins.deletedPins(datacenter, read.pins, known).length > 0) {
    // A stale server may lack a new pin, so only the leader can confirm that a pin is gone.
    read = await readPins(consul, datacenter, { ...options, consistency: "consistent" }, scope);
  }
  // Rotations are read after the pins, because a node writes its rotation before its new pin.
  const steps = await catchMissingPermission(rotations.read(consul, datacenter, options), () => []);
  // A pin that the token may not read must not count as deleted.
  if (read.lacks === undefined) pins.reconcileAll(datacenter, read.pins, known);
  else pins.reconcileVisible(datacenter, read.pins);
  const followed = pins.applyRotations(steps);
  // The catalog can confirm nothing about a departed node, so asking for each of them again and again would be in vain.
  const needed = scope.nodes && new Set(scope.nodes);
  const neededPins = read.pins.filter(({ node }) => needed?.has(node) !== false);
  await followNameReuse(consul, pins, neededPins, options);
  return { followed, ...(read.lacks === undefined ? {} : { lacks: read.lacks }) };
}

/**
 * Updates the local pin of one node from KV. It reads the node's key rotations only if the pin in KV differs from the
 * local one. Rejects with ConsulError.
 */
export async function syncNodePin(
  consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "nodeEntry">,
  { node, datacenter }: { node: string; datacenter: string },
  { pins, rotations }: { pins: PinStore; rotations: RotationReader },
  options: ReadOptions = {},
): Promise<RotationResult> {
  const read = async (consistency: Consistency): Promise<Pin | null> => {
    const { value } = await consul.kvGet(pinKey(datacenter, node), { ...options, consistency });
    const pin = value === null ? null : parsePin(Buffer.from(value.value).toString("utf8"), { node, datacenter });
    return pin === null ? null : { origin: "cluster", ...pin };
  };
  let inCluster: Pin | null = null;
  try {
    // A stale server may lack a new pin, so only the leader can confirm that there is none.
    inCluster = (await read("stale")) ?? (await read("consistent"));
    pins.reconcileOne(node, datacenter, inCluster);
  } catch (error) {
    if (!(error instanceof ConsulError) || error.fields.permission === undefined) throw error;
    pins.reconcileVisible(datacenter, []);
  }
  const steps =
    pins.describeKvConflict(node, datacenter) === undefined
      ? []
      : await catchMissingPermission(rotations.read(consul, datacenter, options, node), () => []);
  const followed = pins.applyRotations(steps);
  if (inCluster !== null) await followNameReuse(consul, pins, [inCluster], options);
  return followed;
}

/** Returns the result of `otherwise` if the token lacks a permission. It still rejects if the token is unknown. */
async function catchMissingPermission<T>(reading: Promise<T>, otherwise: (lacks: ConsulError) => T): Promise<T> {
  try {
    return await reading;
  } catch (error) {
    if (error instanceof ConsulError && error.code === "permission" && error.fields.permission !== undefined)
      return otherwise(error);
    throw error;
  }
}

/**
 * Reads the pins of a datacenter. The result's `lacks` names the missing permission if ACLs hid some of them. Rejects
 * with ConsulError.
 */
export async function readPins(
  consul: Pick<ConsulApi, "kvGet" | "kvList">,
  datacenter: string,
  options: ReadOptions = {},
  { nodes, list = new BoundedList() }: PinScope = {},
): Promise<{ pins: Pin[]; lacks?: ConsulError }> {
  const prefix = pinsPrefix(datacenter);
  const limited = { ...options, maxValueBytes: MAX_PIN_BYTES };
  const { value: entries, filteredByAcl } =
    nodes === undefined
      ? await consul.kvList(prefix, limited)
      : ((await list.read(nodes.length, (maxAnswerBytes) => consul.kvList(prefix, { ...limited, maxAnswerBytes }))) ??
        (await readPinsNodeByNode(consul, datacenter, nodes, options)));
  const pins: Pin[] = [];
  for (const { key, value } of entries) {
    const pin = parsePin(Buffer.from(value).toString("utf8"), { node: key.slice(prefix.length), datacenter });
    if (pin !== null) pins.push({ origin: "cluster", ...pin });
  }
  if (filteredByAcl !== true) return { pins };
  return { pins, lacks: filteredByAclError("kv.list", `key:read on prefix "${prefix}"`) };
}

async function readPinsNodeByNode(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  nodes: readonly string[],
  options: ReadOptions,
): Promise<{ value: KvEntry[]; filteredByAcl: boolean }> {
  const found = { value: [] as KvEntry[], filteredByAcl: false };
  await forEachConcurrently(nodes, MAX_CONCURRENT_READS, async (node) => {
    const read = await catchMissingPermission(consul.kvGet(pinKey(datacenter, node), options), () => undefined);
    if (read === undefined) found.filteredByAcl = true;
    else if (read.value !== null && read.value.value.length <= MAX_PIN_BYTES) found.value.push(read.value);
  });
  return found;
}
