/** Finds the zones that have failed as a whole. That changes only the wording: each node keeps its own fault. Pure. */
import { groupByKey } from "../../group-by.js";
import { listText } from "../../text/figure-text.js";
import type { NodeView } from "../../trust/node-view.js";
import type { NodeCondition, PresentFault } from "../summary/faults.js";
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
export function lostZonesOf(faults: readonly PresentFault[], views: readonly NodeView[]): LostZone[] {
  const vanished = new Set(
    faults.filter(({ condition, silence }) => VANISHED.has(condition) && !silence).map(({ node }) => node),
  );
  const isUp = ({ alive, fault }: NodeView) => alive === true || fault?.what === "agent-down";
  const local = views.filter(({ trust }) => trust !== "federated");
  const liveZones = new Set(local.filter(isUp).flatMap((view) => zoneOf(view) ?? []));
  if (liveZones.size === 0) return [];
  const lost = local.filter(({ name }) => vanished.has(name));
  return [...groupByKey(lost, zoneOf)].flatMap(([zone, nodes]) =>
    zone === undefined || liveZones.has(zone) || nodes.length < 2 ? [] : { zone, nodes: nodes.map(({ name }) => name) },
  );
}

function zoneOf({ state, presumedZone }: NodeView): string | undefined {
  return state?.record.zone ?? presumedZone;
}

export function lostZoneWords({ zone, nodes }: LostZone) {
  const names = nodes.length > MAX_NAMED_NODES ? `Its ${nodes.length} nodes` : listText(nodes);
  return {
    text: `${labelText("Zone", zone)} is down or cut off.`,
    proof: `${names} do not answer.`,
    cure: `Look at the power and the uplinks of ${labelText("zone", zone)}, or at your provider's status page.`,
  };
}
