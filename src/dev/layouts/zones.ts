/** Lays out `hypercore dev --zones`: two zones of two nodes, with a simulated delay only between the zones. */
import { DISTANCE_VARIABLE, DISTANT_REFLECTORS_VARIABLE } from "../faults/packet-faults.js";
import type { NodeEndpoints } from "../ports.js";

/** The zone of each node. A zone needs two nodes, because a lone best node attracts only one allocation of a group. */
export const NODE_ZONES = ["zone-a", "zone-a", "zone-b", "zone-b"];
/** Far enough to show in every listing, but not as far as regions, which a job should not be spread over. */
const ZONES_RTT_MS = 5;
/** A short `nomad-follow-after`. It also keeps jobs following a database that fails over again and again. */
const FOLLOW_AFTER = "10s";

/** `userSettings` are the variables of the user's shell, which take precedence over those of this layout. */
export function zonesNotice(userSettings: Readonly<Record<string, string>>): string {
  const distance = `A simulated delay of ${ZONES_RTT_MS} ms separates zone-a (node-1, node-2) from zone-b.`;
  if ("IBRL_NOMAD_FOLLOW_AFTER" in userSettings) return distance;
  return `${distance}\nJobs follow sooner here than by default, because nomad-follow-after is ${FOLLOW_AFTER}.`;
}

/** Returns the environment variables for the sidecar of the node with this zero-based index. */
export function zonesEnvironment(index: number, nodes: readonly NodeEndpoints[]): Record<string, string> {
  const distant = nodes.filter((_, other) => NODE_ZONES[other] !== NODE_ZONES[index]);
  return {
    IBRL_NOMAD_POLICIES: "cost-optimized,*",
    IBRL_NOMAD_FOLLOW_AFTER: FOLLOW_AFTER,
    [DISTANCE_VARIABLE]: String(ZONES_RTT_MS),
    [DISTANT_REFLECTORS_VARIABLE]: distant.map(({ address, ports }) => `${address}:${ports.sidecarProbe}`).join(),
  };
}
