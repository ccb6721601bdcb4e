/** Sorts the nodes into zones, and marks those of the policy's target. It does no I/O. */
import { groupByKey } from "../../../../base/group-by.js";
import { median } from "../../../../beacon/quality/statistics.js";
import type { Place } from "../../../placement/targets/target.js";
import type { Sites } from "../../sites/site-latencies.js";
import type { PageZone, RankedNode } from "./fields.js";

export interface NodeInZone extends RankedNode {
  /** Empty if the zone is unknown. */
  zone: string;
}

/** The order depends only on names, so that no column jumps at a failover. */
export function zonesOf(nodes: readonly NodeInZone[], places: readonly Place[], sites: Sites): PageZone[] {
  const nodesByZone = groupByKey(nodes, ({ zone }) => zone);
  const placesByZone = groupByKey(places, ({ zone = "" }) => zone);
  const ends = places.flatMap(({ host, standIns }) => (standIns.length > 0 ? standIns : (host ?? [])));
  const rttUsOf = ({ name }: RankedNode) => {
    // A site of one node has no link within itself, and reports 0.
    const rttsUs = ends.flatMap((end) => sites.betweenUs(name, end) ?? []);
    return rttsUs.length > 0 && !rttsUs.includes(0) ? Math.min(...rttsUs) : [];
  };
  return [...new Set([...nodesByZone.keys(), ...placesByZone.keys()])].sort().map((name) => {
    const members = nodesByZone.get(name) ?? [];
    return {
      name,
      targetHosts: [...new Set(placesByZone.get(name)?.map(hostName))],
      rttUs: median(members.flatMap(rttUsOf)),
      nodes: members,
    };
  });
}

/** A managed database is known only by its DNS name, which is the target's name too. */
function hostName({ node, host, address, how }: Place): string {
  return (how === "subnet" ? address : host) ?? node;
}
