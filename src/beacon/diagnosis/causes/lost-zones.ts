/** Finds the zones that have failed as a whole. That changes only the wording: each node keeps its own fault. Pure. */
import { groupByKey } from "../../../base/group-by.js";
import { listText } from "../../../base/text/figure-text.js";
import { type NodeView, zoneOf } from "../../trust/node-view.js";
import type { NodeCondition, PresentFault } from "../summary/faults.js";
import type { WatchedHost } from "../summary/watched-hosts.js";
import { labelText } from "../wording.js";

export interface LostZone {
  zone: string;
  /** The zone's unresponsive nodes. */
  nodes: readonly string[];
}

/** In the other conditions, the node itself still runs. */
const VANISHED: ReadonlySet<NodeCondition | undefined> = new Set(["down", "cut-off", "silent"]);
const MAX_NAMED_NODES = 4;

/** Returns the zones in which several nodes have vanished and none is up, if another zone has a node that is up. */
export function lostZonesOf(
  faults: readonly PresentFault[],
  views: readonly NodeView[],
  watched: readonly WatchedHost[],
): LostZone[] {
  const vanished = new Set(faults.filter(hasVanished).map(({ node }) => node));
  const answering = new Set(watched.flatMap(({ node, isMeasured }) => (isMeasured && !vanished.has(node) ? node : [])));
  const isUp = ({ name, alive, fault }: NodeView) =>
    alive === true || fault?.what === "agent-down" || answering.has(name);
  const local = views.filter(({ trust }) => trust !== "federated");
  const liveZones = new Set(local.filter(isUp).flatMap((view) => zoneOf(view) ?? []));
  if (liveZones.size === 0) return [];
  const lost = local.filter(({ name }) => vanished.has(name));
  return [...groupByKey(lost, zoneOf)].flatMap(([zone, nodes]) =>
    zone === undefined || liveZones.has(zone) || nodes.length < 2 ? [] : { zone, nodes: nodes.map(({ name }) => name) },
  );
}

/** A host without a sidecar fails its handshakes for a while before it counts as down. */
function hasVanished({ condition, finding: { kind, hint }, silence }: PresentFault): boolean {
  return silence === undefined && (VANISHED.has(condition) || (kind === "no-answer" && hint?.type === "target-host"));
}

export function lostZoneWords({ zone, nodes }: LostZone) {
  return {
    text: `${labelText("Zone", zone)} is down or cut off.`,
    proof: unresponsiveText(nodes, `Its ${nodes.length} nodes`),
    cure: `Check the power and the uplinks of ${labelText("zone", zone)}, or your provider's status page.`,
  };
}

/** Takes the zone with the nodes that have not returned. */
export function lostZonePastText({ zone, nodes }: LostZone): string {
  const text = `${labelText("Zone", zone)} was down or cut off.`;
  return nodes.length === 0 ? text : `${text} ${unresponsiveText(nodes, `${nodes.length} of its nodes`, "still ")}`;
}

function unresponsiveText(nodes: readonly string[], ifMany: string, adverb = ""): string {
  const names = nodes.length > MAX_NAMED_NODES ? ifMany : listText(nodes);
  return `${names} ${adverb}${nodes.length === 1 ? "does" : "do"} not answer.`;
}
