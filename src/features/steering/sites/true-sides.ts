/**
 * Says on which side of a policy's target each client is. The sides in Nomad cannot tell that: they lag behind a failover,
 * and a client without a good rank has none. It does no I/O.
 */
import type { NodeView } from "../../../beacon/trust/node-view.js";
import { certainZonesOf, type Target } from "../../placement/targets/target.js";
import type { RankedClient, Side } from "../ranks/rank.js";
import type { Standings } from "../ranks/standings.js";

/** The result is keyed by the client's ID, and lacks the clients whose side is unknown. */
export function trueSidesOf(
  { clients, nodes }: { clients: readonly RankedClient[]; nodes: readonly NodeView[] },
  { farNodes, byNode }: Pick<Standings, "farNodes" | "byNode">,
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
