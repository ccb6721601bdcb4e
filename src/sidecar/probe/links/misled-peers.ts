/**
 * A sidecar of the first release knows one address for each key. If a host with a copy of this node's state folder has
 * published a record, such a peer probes the copy in place of this node, and answers only the copy. That silence says
 * nothing about the network, so this node has no link with such a peer until it answers again.
 */
import type { Self } from "../../self.js";
import type { PeerRecords } from "../../watch/peer-records.js";

/** Names of the peers that may take a copy for this node. */
export function misledPeers(
  { place, identity, memberAddress }: Pick<Self, "place" | "identity" | "memberAddress">,
  peerRecords: Pick<PeerRecords, "nodes" | "addressOf" | "records">,
): string[] {
  // A renamed host has the same address as before.
  const hasCopy = [...(peerRecords.nodes ?? [])].some(
    ([node, { keyId }]) =>
      keyId === identity.beaconId && node !== place?.node && peerRecords.addressOf(node) !== memberAddress,
  );
  // The first release signs no version.
  return hasCopy
    ? peerRecords.records().flatMap(({ record }) => (record.version === undefined ? record.node : []))
    : [];
}
