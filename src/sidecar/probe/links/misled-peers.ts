/**
 * A sidecar of the first release knows one address for each key. If a host with a copy of this node's state folder has
 * published a record, such a peer probes the copy in place of this node, and answers only the copy. That silence says
 * nothing about the network, so this node has no link with such a peer until it answers again.
 */
import type { Self } from "../../self/self.js";
import type { PeerRecords } from "../../watch/peer-records.js";

/** Whether another host has published a record by this node's key, as of the last list. */
export function hasCopy(
  {
    nodeRef: place,
    identity,
    memberAddress,
  }: Pick<Self, "nodeRef" | "memberAddress"> & { identity: { beaconId: string } },
  peerRecords: Pick<PeerRecords, "nodes" | "addressOf">,
): boolean {
  // A renamed host has the same address as before.
  return [...(peerRecords.nodes ?? [])].some(
    ([node, { keyId }]) =>
      keyId === identity.beaconId && node !== place?.node && peerRecords.addressOf(node) !== memberAddress,
  );
}
