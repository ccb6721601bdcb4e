/** Decides how far a caller trusts an offered address. A node can sign any address, and must not aim its peers at others. */
import { BlockList, isIP, SocketAddress } from "node:net";
import type { Member } from "../../agents/consul/api.js";
import { isLoopback } from "../../runtime/loopback.js";

/**
 * - `peers`: the address of the peer's Consul agent. Any port may be called.
 * - `unproven`: it could be the peer's second interface, or anybody's. The peer's sidecar must greet there first.
 * - `wrong`: it cannot lead to the peer, and is never called.
 * - `shared`: the peer runs on this host, so a call would show nothing.
 */
export type AddressKind = "peers" | "unproven" | "wrong" | "shared";

export interface AddressGuardDeps {
  members: () => readonly Pick<Member, "name" | "address" | "status">[];
  /** Returns true if packets to the address stay on this host, as those to Docker's 172.17.0.1 do. */
  staysOnThisHost: (address: string) => Promise<boolean>;
}

/** The unspecified, link-local, multicast and broadcast addresses. The clouds' metadata services are link-local. */
const UNROUTABLE = new BlockList();
UNROUTABLE.addSubnet("0.0.0.0", 8, "ipv4");
UNROUTABLE.addSubnet("169.254.0.0", 16, "ipv4");
UNROUTABLE.addSubnet("224.0.0.0", 4, "ipv4");
UNROUTABLE.addAddress("255.255.255.255", "ipv4");
UNROUTABLE.addAddress("::", "ipv6");
UNROUTABLE.addSubnet("fe80::", 10, "ipv6");
UNROUTABLE.addSubnet("ff00::", 8, "ipv6");

export async function kindOfAddress(peer: string, offered: string, deps: AddressGuardDeps): Promise<AddressKind> {
  // A resolver would read 0177.0.0.1 as loopback.
  if (isIP(offered) === 0) return "wrong";
  const family = isIP(offered) === 6 ? "ipv6" : "ipv4";
  if (isLoopback(offered) || UNROUTABLE.check(offered, family)) return "wrong";
  const address = new SocketAddress({ address: offered, family }).address.replace(/^::ffff:(?=\d+\.)/, "");
  const owners = deps.members().filter((member) => member.address === address && member.status === "alive");
  const isPeers = owners.some(({ name }) => name === peer);
  if (await deps.staysOnThisHost(address)) return isPeers ? "shared" : "wrong";
  if (isPeers) return "peers";
  return owners.length > 0 ? "wrong" : "unproven";
}
