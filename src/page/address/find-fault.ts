/** Finds the fault that an address names by its kind, start and nodes, because it had no incident yet. Pure. */
import { involvesNode, type ListedFault } from "../../cli/faults/fault-list.js";
import type { Item } from "./address.js";

type FaultItem = Extract<Item, { type: "fault" }>;

/** The start of a fault can still change by this much, while more of its links report it. */
const START_TOLERANCE_MS = 300_000;

/** Two names tell faults apart, and keep the address of a zone's fault short. */
export function firstNodesOf({ nodes }: ListedFault): string[] {
  return nodes.toSorted().slice(0, 2);
}

/**
 * If the fault itself is not listed, it has become a part of another one at the same time and place, as a link's
 * interruption becomes a part of its node's loss. Returns that one then.
 */
export function findFault(faults: readonly ListedFault[], item: FaultItem): ListedFault | undefined {
  const distanceMs = ({ sinceMs }: ListedFault): number => Math.abs((sinceMs ?? item.sinceMs) - item.sinceMs);
  const concurrent = faults
    .filter(
      ({ sinceMs, untilMs }) =>
        (sinceMs ?? 0) - START_TOLERANCE_MS <= item.sinceMs && item.sinceMs <= (untilMs ?? Infinity),
    )
    .sort((a, b) => distanceMs(a) - distanceMs(b));
  const atSamePlace = concurrent.filter((fault) => firstNodesOf(fault).join() === item.nodes.join());
  return (
    atSamePlace.find(({ kind }) => kind === item.kind) ??
    [...atSamePlace, ...concurrent].find((fault) => covers(fault, item.nodes))
  );
}

function covers(fault: ListedFault, nodes: readonly string[]): boolean {
  const isInvolved = (node: string): boolean => involvesNode(fault, node);
  // An outage of Consul has neither nodes nor links, and explains no fault of the network.
  if (nodes.length === 0 || fault.nodes.length + fault.links === 0) return false;
  return fault.scope === "host" ? nodes.some(isInvolved) : nodes.every(isInvolved);
}
