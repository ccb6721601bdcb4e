/**
 * Defines "near": says on which side of a policy's target each client is, and counts a group's near allocations. The
 * sides in Nomad cannot tell that, because they lag behind a failover, and a client without a good rank has none. It
 * does no I/O.
 */
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { certainZonesOf, type Target } from "../../placement/targets/target.js";

type Side = "near" | "far";

/** The two numbers of "2 of 3 near". */
export interface NearCount {
  count: number;
  total: number;
}

interface Cluster {
  clients: readonly { id: string; node: string | undefined }[];
  nodes: readonly NodeView[];
}

/** The parts of a policy's standings that tell the sides. */
interface Measured {
  farNodes: ReadonlySet<string> | undefined;
  byNode: ReadonlyMap<string, { state: string }>;
}

/** The result is keyed by the client's ID, and lacks the clients whose side is unknown. */
export function trueSidesOf(
  { clients, nodes }: Cluster,
  { farNodes, byNode }: Measured,
  targets: readonly Target[],
): Map<string, Side> {
  const labels = new Map(nodes.map(({ name, state }) => [name, state?.record.zone]));
  const home = certainZonesOf(targets).filter((zone) => clients.some(({ node = "" }) => labels.get(node) === zone));
  const sideOf = (node: string): Side | undefined => {
    if (farNodes === undefined) return undefined;
    if (farNodes.has(node)) return "far";
    const label = labels.get(node);
    if (label !== undefined && home.length > 0) return home.includes(label) ? "near" : "far";
    return (byNode.get(node)?.state ?? "noData") === "noData" ? undefined : "near";
  };
  return new Map(
    clients.flatMap(({ id, node = "" }) => {
      const side = sideOf(node);
      return side === undefined ? [] : [[id, side] as const];
    }),
  );
}

/** Returns the IDs of the near clients. Returns undefined unless each side has a client, as in a single zone. */
export function nearClientsOf(sides: ReadonlyMap<string, Side> = new Map()): ReadonlySet<string> | undefined {
  const near = new Set(sides.keys().filter((id) => sides.get(id) === "near"));
  return near.size > 0 && near.size < sides.size ? near : undefined;
}

/** Takes a group's live allocations and its `count`. A missing allocation is part of the total, but a canary is not. */
export function countNear<Allocation extends { isCanary?: boolean | undefined }>(
  live: readonly Allocation[],
  groupCount: number,
  isNear: (allocation: Allocation) => boolean,
): NearCount {
  const counted = live.filter(({ isCanary }) => !isCanary);
  return { count: counted.filter(isNear).length, total: Math.max(counted.length, groupCount) };
}
