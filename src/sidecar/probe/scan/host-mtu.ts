/** Reads the MTU of the network interface on which this node is probed. */
import { readFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { MAX_SCAN_MTU } from "../stamp/scan-packet.js";
import { canonicalAddress } from "../stamp/udp-socket.js";

/**
 * This MTU applies if the real one cannot be read. If the real one is smaller, the kernel fragments the probes and they
 * still pass.
 */
const ASSUMED_MTU = 1_500;

/** Returns the MTU of the interface that has the first of `addresses` found on this host. */
export function hostMtu(addresses: readonly string[]): number {
  const interfaces = Object.entries(networkInterfaces()).flatMap(([name, found = []]) =>
    found.map(({ address, mac }) => ({ name, mac, address: canonicalAddress(address) })),
  );
  const [own] = addresses.flatMap((wanted) => interfaces.filter(({ address }) => address === canonicalAddress(wanted)));
  if (own === undefined) return ASSUMED_MTU;
  // An alias such as eth0:1 has the MTU of its interface.
  const read = (file: string): string =>
    readFileSync(`/sys/class/net/${own.name.split(":")[0]}/${file}`, "utf8").trim();
  try {
    // In a container, /sys can show an interface of the same name in another network namespace.
    const isOther = read("address") !== "" && read("address") !== own.mac;
    return isOther ? ASSUMED_MTU : Math.min(MAX_SCAN_MTU, Number(read("mtu")) || ASSUMED_MTU);
  } catch {
    return ASSUMED_MTU; // Only Linux has these files.
  }
}
