/** Lets measured sites stand in for zones, in a cluster whose labels and datacenters name no other zone. It is pure. */
import { groupByKey } from "../../../base/group-by.js";
import type { Sites } from "./site-latencies.js";

/** One distant client could just be slow, and a spread would give it a third of each group. */
const MIN_CLIENTS = 2;
/** Busy CPUs can divide one room into latency groups, but hardly raise a minimum round trip to this. */
const MIN_DISTANCE_US = 1_000;

/**
 * Returns the clients that are close to each other, but not to a target. `targets` has the hosts and stand-ins of each
 * located target. A target without a client beside it makes no client far, because a spread needs a near side too.
 */
export function clientsInFarSites(
  targets: readonly (readonly string[])[],
  clients: readonly string[],
  sites: Sites,
): string[] {
  const groupOf = (node: string) => sites.of(node)?.group;
  const byGroup = groupByKey(clients, groupOf);
  const homes = targets
    .map((ends) => new Set(ends.map(groupOf)))
    .filter((home) => [...home].some((one) => byGroup.has(one)));
  return [...byGroup].flatMap(([group, members]) => {
    const links = [...new Set(members.map((node) => sites.of(node)))].flatMap((site) => [...(site?.minUsTo ?? [])]);
    const isFar = homes.some((home) => {
      const distancesUs = links.filter(([other]) => home.has(other.group)).map(([, minUs]) => minUs);
      return !home.has(group) && distancesUs.length > 0 && Math.min(...distancesUs) >= MIN_DISTANCE_US;
    });
    return isFar && members.length >= MIN_CLIENTS ? members : [];
  });
}
