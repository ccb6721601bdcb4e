/** Says which boundaries lose packets, and which clients have their rank because of one. It is pure. */
import { labelText } from "../../../beacon/diagnosis/wording.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { RANK, type Rank } from "../ranks/rank.js";
import type { LossyBoundary } from "../sites/lossy-zones.js";

/** Adds the fault of each client that has rank 6 in a lossy zone to `warned`, which has the nodes' own faults by name. */
export function withLossyZones(
  warned: ReadonlyMap<string, string>,
  boundaries: readonly LossyBoundary[],
  nodes: readonly NodeView[],
  clients: readonly { id: string; rank: Rank }[],
): Map<string, string> {
  const poorIds = new Set(clients.filter(({ rank }) => rank === RANK.poor).map(({ id }) => id));
  const poor = nodes.filter(({ state }) => poorIds.has(state?.record.nomadNodeId ?? ""));
  const faults = boundaries.flatMap(({ fault, zone }) =>
    poor.filter(({ name }) => zone?.nodes.has(name)).map(({ name }) => [name, fault] as const),
  );
  return new Map([...faults, ...warned]);
}

/** Returns the sentences with which `cluster explain` names the fault and its effect on the ranks. */
export function lossyBoundaryWarning({ fault, zone }: LossyBoundary): string {
  const effect =
    zone === undefined
      ? "The clients' ranks are not affected, because the loss cannot be traced to a single zone."
      : `The clients of ${labelText("zone", zone.name)} get rank 6 (poor) under every policy whose target is in one of the other zones.`;
  return `T${fault.slice(1)}. ${effect}`;
}
