/** Guesses the zone of a node that has neither a label nor a Nomad client, such as a database's host. It is pure. */
import { CLEAR_LEAD_US, type Nearest, settleNearest } from "./nearest.js";

/** A node that is this far from every zone is in none of them. */
const MAX_DISTANCE_US = 2_000;

/**
 * `minUs` maps a node and a peer to their minimum round trip, and `zones` a node to its known zone. Returns the guesses
 * by node. `before` is the result of the previous call.
 */
export function guessZones(
  minUs: ReadonlyMap<string, ReadonlyMap<string, number>>,
  zones: ReadonlyMap<string, string | undefined>,
  before: ReadonlyMap<string, Nearest> | undefined,
  atMs: number,
): Map<string, Nearest> {
  const names = new Set([...zones.values()].filter((zone) => zone !== undefined));
  const guesses = new Map<string, Nearest>();
  for (const [node, zone] of zones) {
    if (zone !== undefined) continue;
    const peers = [...(minUs.get(node) ?? [])]
      .filter(([peer]) => zones.get(peer) !== undefined)
      .sort(([, aUs], [, bUs]) => aUs - bUs);
    const byZone = new Map(peers.toReversed().map(([peer, us]) => [zones.get(peer) as string, us]));
    const [nearest = "", nearestUs = Infinity] = peers[0] ?? [];
    // The probed peers may include none of the node's own zone. In that case, the nearest peer is much closer to its own
    // neighbours than to this node.
    const isNeighbour = nearestUs - Math.min(...(minUs.get(nearest)?.values() ?? [])) < CLEAR_LEAD_US;
    const isConclusive = nearestUs < MAX_DISTANCE_US && (byZone.size === names.size || isNeighbour);
    const former = before?.get(node);
    const valid = former !== undefined && names.has(former.name) ? former : undefined;
    const guess = settleNearest(isConclusive ? byZone : new Map(), valid, atMs);
    if (guess !== undefined) guesses.set(node, guess);
  }
  return guesses;
}
