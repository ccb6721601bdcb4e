/**
 * The JSON of `cluster metrics` and `cluster list`: schemas/cluster-metrics.schema.json and
 * schemas/cluster-list.schema.json. Unknown is null, never 0. New fields can be added without a new
 * schemaVersion. Existing fields stay and keep their meaning.
 */
import {
  isTrusted,
  isCurrent,
  isShown,
  type NodeView,
  type DependencyOutage,
} from "../../../beacon/trust/node-view.js";
import { valuesOf } from "../../../beacon/records/beacon-codec.js";
import { workloadName } from "../../../beacon/records/workload-name.js";
import { figuresOf } from "../../terminal/figures.js";
import { known, pick } from "../../terminal/printable.js";
import type { NotRunning } from "./workload-listing.js";
import { documentHead } from "./silence.js";

export function metricsDocument(nodes: readonly NodeView[], silent: readonly DependencyOutage[] = []) {
  return { ...documentHead(silent), nodes: nodes.map(metricsNode) };
}

export function listDocument(
  nodes: readonly NodeView[],
  silent: readonly DependencyOutage[] = [],
  others?: NotRunning,
) {
  return {
    ...documentHead(silent),
    nodes: nodes.map(listNode),
    /** Placed by IBRL: failed, lost, starting or waiting. Null: unknown. */
    notRunning: known(
      typeof others === "string"
        ? undefined
        : others?.map((one) => ({
            id: one.id,
            name: one.name ?? one.id,
            ...pick(one, "status", "node", "sinceMs", "reason", "exitCode", "decisionId"),
          })),
    ),
  };
}

function metricsNode(view: NodeView) {
  const figures = figuresOf(view);
  const { latencyMs, latencySource, jitterMs, lossRatio, pricePerGb, reputation, bandwidth } = figures;
  return known({
    ...node(view),
    ageMs: figures.ageMs,
    latency: latencyMs === undefined ? undefined : { ms: latencyMs, source: latencySource },
    jitter: jitterMs === undefined ? undefined : { ms: jitterMs },
    loss: lossRatio === undefined ? undefined : { ratio: lossRatio },
    /** Latency, jitter and loss: `itself` until another node has measured them. */
    measuredBy: figures.measuredBy,
    queueDepth: figures.queueDepth,
    pricePerGb,
    /** Nobody set the price. Nodes of earlier releases do not say so. */
    priceIsDefault: pricePerGb !== undefined && figures.setPricePerGb === undefined,
    reputation: reputation === undefined ? undefined : { score: reputation, observers: view.reputation?.observers },
    declaredReputation: figures.declaredReputation,
    /** Null: nothing is known. */
    bandwidth: bandwidth.limitMbit === undefined && bandwidth.usedMbit === undefined ? undefined : bandwidth,
    capabilities: figures.capabilities,
    workloads: figures.workloads?.length,
    /** What the node signed of itself, in the units of its names. Later releases can have more in it. */
    signed: view.beacon === undefined || !isShown(view.trust) ? undefined : valuesOf(view.beacon.record),
  });
}

function listNode(view: NodeView) {
  return {
    ...node(view),
    workloads: known(
      figuresOf(view).workloads?.map((workload) => ({
        id: workload.id,
        /** What lists call it: the name that it was given, else its image or command, else its Nomad job. */
        name: workloadName(workload),
        ...pick(workload, "job", "namespace", "taskGroup", "status", "createdAtMs"),
      })),
    ),
  };
}

export function node(view: NodeView) {
  const { beaconId, publicKey, policy, version } = figuresOf(view);
  const { trust, fault } = view;
  return known({
    node: view.name,
    nodeId: view.id,
    datacenter: view.datacenter,
    address: view.address,
    beaconId,
    publicKey,
    /** By this command: signature, key, place and age of the record it read. */
    verified: isTrusted(trust) && publicKey !== undefined,
    trust,
    /** Why the node is not trusted. */
    detail: view.detail,
    alive: view.alive,
    /** What is wrong with the node, and since when in Unix milliseconds. */
    fault: fault && { what: fault.what, sinceMs: fault.sinceMs },
    /** False if the values are the node's last, not its present ones. */
    current: isCurrent(view),
    /** The cluster's policy that the node applies. */
    policy,
    /** Of its sidecar. `earlier`: a release that does not say so. */
    version,
  });
}
