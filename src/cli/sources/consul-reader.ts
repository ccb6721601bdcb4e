/**
 * Reads the cluster from Consul and verifies it, without a sidecar. It knows no earlier keys, so that it can compare a
 * key only with the pins in KV (SECURITY.md says how much that proves) or with an operator's allow-list.
 */
import { AllowListStore } from "../../beacon/trust/allow-list.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { PinStore } from "../../beacon/trust/pins.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { Registry } from "../../beacon/trust/registry.js";
import { judged } from "../../beacon/quality/judged.js";
import { type TrustMode, TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { learnPins, readInstances, takeIn } from "../../sidecar/watch/catalog.js";
import { systemClock } from "../../runtime/clock.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import { RecordIntake } from "../../sidecar/watch/record-intake.js";
import { RotationReader } from "../../sidecar/watch/rotation-reader.js";
import { StateStore } from "../../sidecar/watch/state-store.js";
import { readAllowListDocument } from "./trust-records.js";
import { viewsOf } from "../../sidecar/view/cluster-view.js";
import { requireComplete } from "../../agents/consul/complete-read.js";

/** Which keys are trusted. */
export interface ReaderTrust {
  mode: TrustMode;
  /** Lower-case hex of whole keys. */
  operators: ReadonlySet<string>;
  /** A signed allow-list: an older one in KV is then ignored. */
  file?: Uint8Array;
}

/** Rejects with ConsulError. */
export async function readCluster(
  consul: ConsulApi,
  options: {
    datacenter?: string | undefined;
    trust?: ReaderTrust;
    signal?: AbortSignal | undefined;
    onProgress?: ((step: string) => void) | undefined;
  } = {},
): Promise<NodeView[]> {
  const {
    datacenter: wanted,
    trust = { mode: "first-use", operators: new Set() },
    signal,
    onProgress = () => {},
  } = options;
  const call = omitUndefined({ signal, datacenter: wanted });
  onProgress("asking the Consul agent");
  const datacenter = wanted ?? (await consul.self(call)).datacenter;
  onProgress(`reading ${datacenter}`);
  const pins = new PinStore([]);
  const lists = new AllowListStore(trust.operators);
  const registry = new Registry(new TrustPolicy(trust.mode, pins, lists, () => systemClock.nowMs()));
  const intake = new RecordIntake(registry, systemClock, { accepted: () => {}, rejected: () => {} });
  const readRecords = async () => {
    const read = await readInstances(consul, call);
    // After the records: a node writes its pin, and a rotation, before the first record by the key.
    await learnPins(consul, datacenter, { pins, rotations: new RotationReader() }, call);
    return read;
  };
  const nodes = await requireComplete(consul.nodes(call), "catalog.nodes", "node:read");
  const only = new Set(nodes.value.map(({ node }) => node));
  const states = new StateStore(consul, systemClock);
  const [instances, list] = await Promise.all([
    readRecords(),
    lists.hasOperator ? readAllowListDocument(consul, datacenter, call) : null,
    states.read(datacenter, { ...call, only }),
  ]);
  for (const document of [trust.file, list?.document]) if (document !== undefined) lists.offer(document, datacenter);
  onProgress(`verifying ${instances.value.length} beacons`);
  await takeIn(instances.value, datacenter, registry, intake, systemClock.nowMs());
  const views = viewsOf({
    nodes: nodes.value,
    knowsNodes: true,
    registry,
    pins,
    states,
    clock: systemClock,
  });
  return judged(views, systemClock.nowMs());
}
