/**
 * Reads the cluster directly from Consul and verifies it, without a sidecar. The reader remembers no keys from earlier
 * runs, so it can check a key only against the pins in KV or an operator's allow-list. SECURITY.md explains the limits.
 */
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { AllowListStore } from "../../beacon/trust/allow-list.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { PinStore } from "../../beacon/trust/pins.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { Registry } from "../../beacon/trust/registry.js";
import { withPeerMeasurements } from "../../beacon/quality/peer-measurements.js";
import { type TrustMode, TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { syncPins, readInstances, ingestInstances } from "../../sidecar/watch/catalog.js";
import { systemClock } from "../../runtime/clock.js";
import { pinKey, stateKey } from "../../beacon/records/consul-documents.js";
import { type ConsulApi, ConsulError, type ReadOptions } from "../../agents/consul/api.js";
import { RecordIntake } from "../../sidecar/watch/records/record-intake.js";
import { RotationReader } from "../../sidecar/watch/trust/rotation-reader.js";
import { StateStore } from "../../sidecar/watch/records/state-store.js";
import { readAllowListDocument } from "./allow-list-document.js";
import { buildNodeViews, isConfirmed, unlistedNodes } from "../../sidecar/view/cluster-view.js";
import { MissingReader } from "../../sidecar/view/missing-reader.js";
import { attachSilences, readSilences } from "../../sidecar/view/silence-reader.js";
import { undefinedOnError } from "../../agents/agent-error.js";
import { rejectIfFilteredByAcl } from "../../agents/consul/complete-read.js";

/** Configures which keys the reader trusts. */
export interface ReaderTrust {
  mode: TrustMode;
  /** Holds the operators' public keys in lower-case hex. */
  operators: ReadonlySet<string>;
  /** Holds a signed allow-list from a file. If it is given, an older list in KV is ignored. */
  file?: Uint8Array;
}

/** An agent that hangs altogether must not double the wait. */
const SECOND_TRY_TIMEOUT_MS = 3_000;

export type DeniedPart = "pins" | "states";

/** Returns a verified view of every node in the datacenter. Rejects with ConsulError. */
export async function readCluster(
  consul: ConsulApi,
  options: {
    datacenter?: string | undefined;
    trust?: ReaderTrust;
    cache?: ClusterCache;
    signal?: AbortSignal | undefined;
    onProgress?: ((step: string) => void) | undefined;
    /** With this callback, a token that reads only the catalog is enough. It gets each part of KV that is denied. */
    onDenied?: ((part: DeniedPart) => void) | undefined;
  } = {},
): Promise<NodeView[]> {
  const {
    datacenter: wanted,
    trust = { mode: "first-use", operators: new Set() },
    signal,
    onProgress = () => {},
    onDenied,
  } = options;
  const call = omitUndefined({ signal, datacenter: wanted });
  onProgress("asking the Consul agent");
  const datacenter = wanted ?? (await readAgentOrInstance(consul, call, onDenied !== undefined)).datacenter;
  onProgress(`reading ${datacenter}`);
  const pins = new PinStore([]);
  const lists = new AllowListStore(trust.operators);
  const registry = new Registry(new TrustPolicy(trust.mode, pins, lists, () => systemClock.nowMs(), "command"));
  const intake = new RecordIntake(registry, systemClock, { accepted: () => {}, rejected: () => {} });
  const readRecords = async () => {
    const read = await readInstances(consul, call);
    // The pins are read after the records, because a node writes its pin or rotation before it first uses the key.
    const { lacks } = await syncPins(
      consul,
      datacenter,
      { pins, rotations: new RotationReader(), nodes: read.value.map(({ node }) => node) },
      call,
    );
    const unpinned = read.value.find(({ node }) => pins.isAwaitingPin(node, datacenter));
    // Older Consul versions filter a list without saying so, but they do refuse a single key.
    const pin = unpinned && consul.kvGet(pinKey(datacenter, unpinned.node), call);
    if (lacks !== undefined || (pin !== undefined && (await undefinedOnError("permission", pin)) === undefined)) {
      pins.reconcileVisible(datacenter, []);
      onDenied?.("pins");
    }
    return read;
  };
  const nodes = await rejectIfFilteredByAcl(consul.nodes(call), "catalog.nodes", "node:read");
  const missing = await new MissingReader({ consul, clock: systemClock }).read(nodes.value, datacenter, call);
  const unlisted = unlistedNodes(missing, nodes.value, datacenter);
  const only = new Set([...nodes.value, ...unlisted].map(({ node }) => node));
  const states = new StateStore(consul, systemClock);
  const onStatesError = (error: unknown): void => {
    if (onDenied === undefined || !isPermissionError(error)) throw error;
    onDenied("states");
  };
  const [instances, list, stored] = await Promise.all([
    readRecords(),
    lists.hasOperator ? readAllowListDocument(consul, datacenter, call) : null,
    // A token that may not read the silences still shows the cluster, with all its alarms.
    undefinedOnError("permission", readSilences(consul, datacenter, call)),
    states.read(datacenter, { ...call, only }).catch(onStatesError),
  ]);
  const stateless = instances.value.find(({ node }) => states.get(node) === undefined);
  if (stateless !== undefined) await consul.kvGet(stateKey(stateless.node), call).catch(onStatesError);
  for (const document of [trust.file, list?.document]) if (document !== undefined) lists.offer(document, datacenter);
  onProgress(`verifying ${instances.value.length} beacons`);
  await ingestInstances(instances.value, datacenter, registry, intake, systemClock.nowMs());
  const views = buildNodeViews({
    nodes: [...nodes.value, ...unlisted.filter((node) => isConfirmed(node, states))],
    missing,
    isCatalogCurrent: true,
    registry,
    pins,
    states,
    clock: systemClock,
  });
  attachSilences(views, stored?.silences ?? [], nodes.value);
  return withPeerMeasurements(views, systemClock.nowMs(), options.cache);
}

/**
 * A sidecar's service tells the datacenter too. That helps a token that may not read the agent, and while Consul accepts
 * no writes: an agent does not describe itself during its own pending write.
 */
async function readAgentOrInstance(
  consul: ConsulApi,
  options: ReadOptions,
  mayBeDenied: boolean,
): Promise<{ datacenter: string }> {
  try {
    return await consul.self(options);
  } catch (error) {
    const isTimeout = error instanceof ConsulError && error.code === "timeout";
    if (!isTimeout && !(mayBeDenied && isPermissionError(error))) throw error;
    const instances = isTimeout
      ? await readInstances(consul, { timeoutMs: SECOND_TRY_TIMEOUT_MS, ...options }).catch(() => undefined)
      : await undefinedOnError("permission", readInstances(consul, options));
    const instance = instances?.value[0];
    if (instance === undefined) throw error;
    return instance;
  }
}

function isPermissionError(error: unknown): boolean {
  return error instanceof ConsulError && error.code === "permission";
}
