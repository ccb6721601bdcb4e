/**
 * Chooses the interfaces whose bytes are billed. A packet through a tunnel passes two interfaces, and must be counted
 * only on the outer one, where the provider sees it. Pure.
 */

export const DOCKER_BRIDGE = "docker0";
export const CONTAINER_BRIDGES = ["nomad", DOCKER_BRIDGE];
/** Such a name is safe to put into nft commands. */
export const INTERFACE_NAME = /^[\w.@+-]{1,15}$/;
/** Link types, as in ip-link(8). `tun` is that of each VPN in user space, also with a TAP device. */
const TUNNEL_KIND = /^(wireguard|tun|vxlan|geneve|bareudp|ipip|sit|ip6tnl|(ip6)?(gre|erspan)|vti|xfrm|ovpn)/;
/** In a system container, an interface of these kinds stands in for a network card. */
const VIRTUAL_CARD_KINDS = ["veth", "macvlan", "ipvlan", "vlan"];
const HARDWARE_NAME = /^(en|eth|em\d|bond|vlan|ib|wl)/;
const TUNNEL_NAME = /^(wg|tun|tap|tailscale|zt|nebula|vxlan|flannel|gre|sit)/;

export interface HostInterface {
  name: string;
  /** The kernel's kind, or `hardware` if it has none. It is undefined if it could not be read. */
  kind?: string | undefined;
  /** The interfaces that carry this one's packets: the ports of a bridge or bond, or the parent of a VLAN. */
  lower?: readonly string[];
  /** The interface has a default route, or the node's address in Consul. */
  isPrimary: boolean;
  hasAddress: boolean;
}

export interface UplinkChoice {
  uplinks: string[];
  /** Traffic leaves the host through these interfaces too, but is not billed there. */
  unbilled: string[];
}

/** The `configured` names that exist replace the detected uplinks, so that unlike hosts can share one list. */
export function chooseUplinks(interfaces: readonly HostInterface[], configured: readonly string[]): UplinkChoice {
  const usable = interfaces.filter(({ name }) => INTERFACE_NAME.test(name));
  const namesOf = (role: Role) => usable.filter((one) => roleOf(one, interfaces) === role).map(({ name }) => name);
  const detected = namesOf("uplink");
  const tunnels = namesOf("tunnel");
  const existing = usable.map(({ name }) => name).filter((name) => configured.includes(name));
  // If a host has only tunnels, their outer packets pass another network namespace.
  const uplinks = [existing, detected].find((names) => names.length > 0) ?? tunnels;
  return { uplinks, unbilled: [...detected, ...tunnels].filter((name) => !uplinks.includes(name)) };
}

type Role = "uplink" | "tunnel" | "local";

function roleOf(link: HostInterface, all: readonly HostInterface[]): Role {
  const { name, kind, lower = [], isPrimary } = link;
  // A VRF's packets also pass the hooks on its member interfaces.
  if (CONTAINER_BRIDGES.includes(name) || kind === "vrf") return "local";
  if (kind === undefined ? TUNNEL_NAME.test(name) : TUNNEL_KIND.test(kind)) return "tunnel";
  const lowerRoles = all.filter((other) => lower.includes(other.name)).map((other) => roleOf(other, all));
  if (kind === "hardware" || lowerRoles.includes("uplink")) return "uplink";
  if (lowerRoles.includes("tunnel")) return "tunnel";
  return isPrimary || HARDWARE_NAME.test(name) || isVirtualCard(link) ? "uplink" : "local";
}

/** The host's end of a container's veth pair has no address, or else the name that CNI or systemd-nspawn gives it. */
function isVirtualCard({ name, kind = "", hasAddress }: HostInterface): boolean {
  return VIRTUAL_CARD_KINDS.includes(kind) && hasAddress && !/^ve(th|-)/.test(name);
}
