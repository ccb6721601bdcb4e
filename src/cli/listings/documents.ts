/**
 * Builds the JSON output of `cluster metrics` and `cluster list` (see schemas/), and the node fields that other
 * documents share. An unknown value is null, never 0. Fields can be added without a new schemaVersion, but existing
 * fields must stay and keep their meaning.
 */
import {
  isTrusted,
  isCurrent,
  hasVisibleValues,
  type NodeView,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import { withoutHeader } from "../../beacon/records/codecs/beacon-codec.js";
import { nodeDisplayValues } from "../terminal/figures.js";
import { undefinedToNull, pick } from "../terminal/printable.js";
import { documentHeader } from "../faults/outages.js";
import { workloadName } from "../../beacon/records/workload-name.js";
import type { NotRunningWorkloads } from "./workload-listing.js";

export function metricsDocument(nodes: readonly NodeView[], silent: readonly DependencyOutage[] = []) {
  return { ...documentHeader(silent), nodes: nodes.map(metricsNodeJson) };
}

function metricsNodeJson(view: NodeView) {
  const figures = nodeDisplayValues(view);
  const { latencyMs, latencySource, jitterMs, lossRatio, pricePerGb, reputation, bandwidth } = figures;
  return undefinedToNull({
    ...nodeIdentityJson(view),
    ageMs: figures.ageMs,
    latency: latencyMs === undefined ? undefined : { ms: latencyMs, source: latencySource },
    zone: figures.zone,
    zoneLatency: figures.zoneLatencyMs === undefined ? undefined : { ms: figures.zoneLatencyMs },
    jitter: jitterMs === undefined ? undefined : { ms: jitterMs },
    loss: lossRatio === undefined ? undefined : { ratio: lossRatio },
    /** Says who measured latency, jitter and loss. It is `itself` until another node has measured them. */
    measuredBy: figures.measuredBy,
    hostDelay: figures.hostDelay,
    queueDepth: figures.queueDepth,
    pricePerGb,
    /** True if no price was configured. */
    priceIsDefault: pricePerGb !== undefined && figures.setPricePerGb === undefined,
    reputation: reputation === undefined ? undefined : { score: reputation, observers: view.reputation?.observers },
    uptime: figures.uptime,
    declaredReputation: figures.declaredReputation,
    /** Null if neither the bandwidth limit nor the usage is known. */
    bandwidth: bandwidth.limitMbit === undefined && bandwidth.usedMbit === undefined ? undefined : bandwidth,
    capabilities: figures.capabilities,
    workloads: figures.workloads?.length,
    /** Holds the raw values of the node's signed beacon. Later releases can add fields. */
    signed: view.beacon === undefined || !hasVisibleValues(view.trust) ? undefined : withoutHeader(view.beacon.record),
  });
}

export function nodeIdentityJson(view: NodeView) {
  const { beaconId, publicKey, policy, version } = nodeDisplayValues(view);
  const { trust, fault } = view;
  return undefinedToNull({
    node: view.name,
    nodeId: view.id,
    datacenter: view.datacenter,
    address: view.address,
    beaconId,
    publicKey,
    /** True if this command verified the record's signature, key, origin and age. */
    verified: isTrusted(trust) && publicKey !== undefined,
    trust,
    /** Explains why the node is not trusted. */
    detail: view.detail,
    alive: view.alive,
    /** Says what is wrong with the node, and since when (Unix time in ms). */
    fault: fault && { what: fault.what, sinceMs: fault.sinceMs },
    /** False if the values are only the last known ones. */
    current: isCurrent(view),
    /** Names the cluster policy that the node applies. */
    policy,
    version,
  });
}

/** Builds the JSON output of `cluster list` (schemas/cluster-list.schema.json). */
export function listDocument(
  nodes: readonly NodeView[],
  silent: readonly DependencyOutage[] = [],
  notRunning?: NotRunningWorkloads,
) {
  return {
    ...documentHeader(silent),
    nodes: nodes.map(listNodeJson),
    /** Lists the workloads placed by IBRL that are failed, lost, starting or waiting. It is null if unknown. */
    notRunning: undefinedToNull(
      typeof notRunning === "string"
        ? undefined
        : notRunning?.map((one) => ({
            id: one.id,
            name: one.name ?? one.id,
            ...pick(one, "status", "node", "sinceMs", "reason", "exitCode", "decisionId"),
          })),
    ),
  };
}

function listNodeJson(view: NodeView) {
  return {
    ...nodeIdentityJson(view),
    workloads: undefinedToNull(
      nodeDisplayValues(view).workloads?.map((workload) => ({
        id: workload.id,
        /** The display name is the name given by the user, or else the image or command, or else the Nomad job. */
        name: workloadName(workload),
        ...pick(workload, "job", "namespace", "taskGroup", "status", "createdAtMs"),
      })),
    ),
  };
}
