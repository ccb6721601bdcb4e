/** Looks at the bridges of this host's containers, in Linux's /sys and /proc. Routes are read for IPv4 only. */
import { isIPv4 } from "node:net";
import { findDevices, findDevicesBehindNat, LINUX } from "./counters/counter-reader.js";

export interface Bridge {
  name: string;
  mtu: number;
  uplink: { name: string; mtu: number };
  /** The peers' addresses that this host routes to the bridge. */
  covers: string[];
}

/** `own` is the agent's address. A bridge that has it is left out. */
export async function readBridges(own: string, peers: readonly { address: string }[]): Promise<Bridge[]> {
  const device = (await findDevices(own, LINUX)) ?? (await findDevicesBehindNat(own));
  if (device === undefined) return [];
  const withMtu = async (name: string) => ({ name, mtu: Number(await LINUX.file(`/sys/class/net/${name}/mtu`)) });
  const table = await LINUX.file("/proc/net/route");
  const routes = [...table.matchAll(/^(\S+)\t([\dA-F]{8})\t(?:\S+\t){5}([\dA-F]{8})/gm)]
    .map(([, name = "", net = "", mask = ""]) => ({ name, net: parseInt(net, 16), mask: parseInt(mask, 16) }))
    .sort((a, b) => b.mask - a.mask);
  // Containers download by the default route, also if the agent gossips on an overlay.
  const uplink = await withMtu(routes.find(({ mask }) => mask === 0)?.name ?? device.name);
  const routeOf = (address: string) => {
    // The kernel prints addresses in the processor's byte order.
    const [bits = 0] = new Uint32Array(Uint8Array.from(address.split("."), Number).buffer);
    return routes.find(({ net, mask }) => mask !== 0 && (bits & mask) >>> 0 === net);
  };
  const bridges: Bridge[] = [];
  for (const name of new Set(routes.map((route) => route.name))) {
    if (name === device.name || !(await LINUX.directory(`/sys/class/net/${name}`)).includes("bridge")) continue;
    const covers = peers.flatMap(({ address }) => (isIPv4(address) && routeOf(address)?.name === name ? address : []));
    bridges.push({ ...(await withMtu(name)), uplink, covers });
  }
  return bridges;
}
