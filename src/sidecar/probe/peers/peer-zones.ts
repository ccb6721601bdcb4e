/** Finds the zones of all nodes from their digest keys, because a sidecar reads only some nodes' records. */
import { countZones, majorZoneWeights } from "../../../beacon/quality/zones/zone-median.js";
import { hashZoneName, type RecordDigest } from "../../../beacon/records/record-digest.js";

/** Zones are identified by their hashed names. */
export interface PeerZones {
  own: string | undefined;
  /** The zone of each node that has one, by node name. */
  byNode: ReadonlyMap<string, string>;
  /** The weights of the major zones (beacon/quality/zones/zone-median.ts). */
  weights: ReadonlyMap<string, number>;
  /** The nodes whose digest keys name the own zone. Each of them has the same list. */
  mates: readonly string[];
}

export const NO_ZONES: PeerZones = { own: undefined, byNode: new Map(), weights: new Map(), mates: [] };

interface ZoneSources {
  self: string;
  digests: ReadonlyMap<string, RecordDigest>;
  /** The zones in the states that this sidecar has, including its own. They count where a digest names none. */
  signed: ReadonlyMap<string, string | undefined>;
  isAlive: (node: string) => boolean;
}

export function findPeerZones({ self, digests, signed, isAlive }: ZoneSources): PeerZones {
  const nodes = [...new Set([self, ...digests.keys()])];
  const byNode = new Map<string, string>();
  for (const node of nodes) {
    const name = signed.get(node);
    const zone = (node === self ? undefined : digests.get(node)?.zone) ?? (name && hashZoneName(name));
    if (zone !== undefined) byNode.set(node, zone);
  }
  const own = byNode.get(self);
  return {
    own,
    byNode,
    weights: majorZoneWeights(countZones(nodes.filter(isAlive).map((node) => byNode.get(node)))),
    mates: own === undefined ? [] : nodes.filter((node) => digests.get(node)?.zone === own),
  };
}
