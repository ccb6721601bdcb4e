/** Reads which of this host's interfaces are uplinks, and which lead to its containers. */
import { LINUX } from "../../../sidecar/measure/counters/counter-reader.js";
import { parseNetDev } from "../../../sidecar/measure/interfaces.js";

export const DOCKER_BRIDGE = "docker0";
export const CONTAINER_BRIDGES = ["nomad", DOCKER_BRIDGE];
/** Names must decide, because a Nomad task may have no /sys. A tunnel's bytes are counted on the interface below it. */
const HARDWARE_NAME = /^(en|eth|em\d|bond|vlan|ib|wl)/;
const TUNNEL_NAME = /^(wg|tun|tap|tailscale|zt|nebula|vxlan|flannel|gre|sit)/;

export type HostNetwork = Awaited<ReturnType<typeof readHostNetwork>>;

/** `ownAddress` is the node's address in Consul. */
export async function readHostNetwork(ownAddress: string) {
  const [devices = "", routes = "", connections] = await Promise.all(
    ["/proc/net/dev", "/proc/net/route", "/proc/sys/net/netfilter/nf_conntrack_count"].map((path) => LINUX.file(path)),
  );
  const interfaces = parseNetDev(devices).map(({ name }) => name);
  const assigned = LINUX.interfaces();
  const defaultRoutes = [...routes.matchAll(/^(\S+)\t00000000\t/gm)].map(([, name]) => name);
  const isUplink = (name: string) =>
    HARDWARE_NAME.test(name) ||
    defaultRoutes.includes(name) ||
    assigned[name]?.some(({ address }) => address === ownAddress);
  return {
    interfaces,
    /** The names are safe to put into nft commands. */
    uplinks: interfaces.filter((name) => /^[\w.-]+$/.test(name) && !TUNNEL_NAME.test(name) && isUplink(name)),
    addresses: Object.values(assigned).flatMap((found = []) => found.map(({ address }) => address)),
    /** The subnets are in CIDR notation. A bridge without containers has none. */
    containerSubnets: CONTAINER_BRIDGES.flatMap((name) => assigned[name] ?? []).flatMap(({ cidr, scopeid }) =>
      cidr === null || scopeid ? [] : [cidr],
    ),
    /** The meter must not be what turns connection tracking on, because a full table drops packets. */
    hasDockerNat: interfaces.includes(DOCKER_BRIDGE) && Number(connections) > 0,
  };
}
