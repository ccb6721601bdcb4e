/** Declares the fields of a node's state that show whether other nodes reach a client's workloads (features/reach/). */
import {
  ADDRESS_RULE,
  int,
  list,
  matching,
  message,
  name,
  nonEmpty,
  numericEnum,
  optional,
  type RecordOf,
  text,
  time,
  trueOrAbsent,
} from "../../../base/fields.js";

export const MAX_OFFERED_CONTAINERS = 2;
/** A node calls at most this many peers, however many it probes. */
export const MAX_CALLED_PEERS = 32;
const MAX_OFFERED_PORTS = 1 + MAX_OFFERED_CONTAINERS;

const portField = int(65_535, 1);
const addressField = matching(ADDRESS_RULE);

const offerFields = {
  /** The address that Nomad gives to new allocations. All offered ports are at this address. */
  address: addressField,
  /** `POOL/DATACENTER/CLASS` in Nomad. Clients of one group are expected to have the same firewall. */
  group: text,
  /** When the sidecar began to offer this address. A restart begins again. */
  sinceMs: time,
  /** The sidecar's own dynamic port. Absent if it runs outside Nomad, or cannot bind the port. */
  hostPort: optional(portField),
  /**
   * One port each of up to two of the users' containers, which answer on the client itself. Peers call the second only
   * while the first fails.
   */
  containerPorts: nonEmpty(list(portField, MAX_OFFERED_CONTAINERS)),
  /** The offered ports that a peer has ever reached. From these a new or restarted caller learns `wasReached`. */
  reachedPorts: nonEmpty(list(portField, MAX_OFFERED_PORTS)),
  /** True if a user's allocation has a dynamic port in the host's network, like `hostPort`. */
  usesHostPorts: trueOrAbsent,
  /** True if a user's allocation has a dynamic port that is forwarded to a container, even if none can be offered. */
  usesContainerPorts: trueOrAbsent,
  /**
   * Since this time, no caller has reached the client's containers, whether by fault or by policy. It outlasts the last
   * container and a restart, and ends when a container there is reached.
   */
  containersClosedSinceMs: optional(time),
  /** True if `hostPort` was closed too when the containers last failed. */
  failedBehindFirewall: trueOrAbsent,
};
/** The ports on which a Nomad client asks its peers to call it. It can have none. */
export interface PortOffer extends RecordOf<typeof offerFields> {}

/**
 * - `blocked`: the call timed out, or there is no route.
 * - `refused`: the connection was reset.
 * - `wrong-address`: the address is loopback or link-local, belongs to the caller or another node, or a stranger
 *   answers there. An address that leads nowhere is only `blocked`.
 */
export const PORT_FAILURES = ["blocked", "refused", "wrong-address"] as const;
export type PortFailure = (typeof PORT_FAILURES)[number];

const testFields = {
  peer: name,
  address: addressField,
  port: portField,
  /** Absent if the port is reached. `sinceMs` is the time of the first of the calls that failed in a row. */
  failure: optional(message({ what: numericEnum(PORT_FAILURES), sinceMs: time })),
  /** True if the port fails, and this address and number were reached before, by the signer or as the offer says. */
  wasReached: trueOrAbsent,
  /**
   * True if the failure does not look like a policy to the signer: the port was reached before, the address is wrong, or
   * the signer reaches such a port of another client in the group. The peer's own diagnosis then reads this state.
   */
  isUnexpected: trueOrAbsent,
};
/** The result of the signer's calls to one offered port. A port has no entry until its first result is certain. */
export interface PortTest extends RecordOf<typeof testFields> {}

export const reachFields = {
  /** Absent without a Nomad client, with `--probe-scans off`, and in a cluster on loopback. */
  portOffer: optional(message(offerFields)),
  portTests: nonEmpty(list(message(testFields), MAX_CALLED_PEERS * MAX_OFFERED_PORTS)),
};

export type PortKind = "host" | "container";

/** Returns which of the offer's ports this is. Undefined means that it is not offered, so its test does not count. */
export function kindOfPort(
  offer: PortOffer | undefined,
  { address, port }: Pick<PortTest, "address" | "port">,
): PortKind | undefined {
  if (offer?.address !== address) return undefined;
  if (offer.hostPort === port) return "host";
  return offer.containerPorts?.includes(port) ? "container" : undefined;
}
