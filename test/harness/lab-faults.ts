/**
 * Injects network faults between the hosts of lab.ts, using nftables. Packets are dropped at the receiver, so the
 * sender gets no error. Faults accumulate, and `repair` removes all faults that drop packets.
 */
import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Host } from "./lab.js";

/** Selects the traffic between two groups of hosts, in both directions. */
export type Crossing = readonly [readonly Host[], readonly Host[]];

export const PROBE_PORT = 8862;
const GOSSIP_PORT = 8301;
/** The chain `whole` sees packets before the kernel reassembles fragments. */
const TABLE = [
  "add table inet faults",
  "add chain inet faults in { type filter hook input priority -10; }",
  "add chain inet faults whole { type filter hook prerouting priority -450; }",
].join("; ");

async function addRule(host: Host, rule: string, chain = "in"): Promise<void> {
  await host.space.exec("nft", `${TABLE}; add rule inet faults ${chain} iif eth0 ${rule}`);
}

/** Drops the packets that match the nftables expression `match`, or all packets if it is empty. */
export async function drop([left, right]: Crossing, match = "", chain = "in"): Promise<void> {
  const rules = [...new Set([...left, ...right])].map((host) => {
    const senders = new Set([...(left.includes(host) ? right : []), ...(right.includes(host) ? left : [])]);
    return addRule(host, `ip saddr { ${[...senders].map(({ address }) => address).join()} } ${match} drop`, chain);
  });
  await Promise.all(rules);
}

export async function repair(hosts: readonly Host[]): Promise<void> {
  await Promise.all(hosts.map(({ space }) => space.exec("nft", `${TABLE}; delete table inet faults`)));
}

/** Returns an nftables match that, applied in both directions, drops `percent` of the round trips. */
export function roundTripLoss(percent: number): string {
  return chance(1 - Math.sqrt(1 - percent / 100));
}

function chance(share: number): string {
  return share === 1 ? "" : `numgen random mod 1000000 < ${String(Math.round(share * 1e6))}`;
}

/** Simulates an MTU black hole: packets larger than `bytes` are dropped without an ICMP error. */
export async function dropAbove(crossing: Crossing, bytes: number): Promise<void> {
  // With segmentation offload, a veth would pass 64 kB of TCP as one packet.
  for (const { space } of crossing.flat())
    await space.exec("ip", "link", "set", "eth0", "gso_max_size", "1500", "gso_max_segs", "1");
  await drop(crossing, `meta length > ${String(bytes)}`, "whole");
}

/** Routes the traffic between the groups through a router with this MTU, which reports oversized packets by ICMP. */
export async function routeWithMtu([left, right]: Crossing, bytes: number): Promise<void> {
  const { router } = left[0] as Host;
  const noRedirects = ["all", "eth0"].map((device) => `net.ipv4.conf.${device}.send_redirects=0`);
  await router.exec("sysctl", "-q", "-w", "net.ipv4.ip_forward=1", ...noRedirects);
  for (const host of [...left, ...right]) {
    await router.exec("ip", "route", "replace", host.address, "dev", "eth0", "mtu", "lock", String(bytes));
    for (const { address } of left.includes(host) ? right : left)
      await host.space.exec("ip", "route", "replace", address, "via", router.address);
  }
}

/** Drops `percent` of the packets on one of `paths` ECMP paths. As in a switch, a hash of the flow selects the path. */
export async function breakOnePath(crossing: Crossing, paths: number, percent: number): Promise<void> {
  const isOnPath = `mod ${String(paths)} seed ${String(randomInt(1, 2 ** 31))} == 0 ${chance(percent / 100)}`;
  await drop(crossing, `meta l4proto { tcp, udp } jhash ip saddr . ip daddr . th sport . th dport ${isOnPath}`);
  await drop(crossing, `meta l4proto icmp jhash ip saddr . ip daddr ${isOnPath}`);
}

export function dropTcp(crossing: Crossing): Promise<void> {
  return drop(crossing, "meta l4proto tcp");
}

export function blockGossip(crossing: Crossing): Promise<void> {
  return drop(crossing, `meta l4proto { tcp, udp } th dport ${String(GOSSIP_PORT)}`);
}

/** Imitates a full connection table, because the real limit is shared by the whole machine. */
export async function refuseNewFlows(host: Host, share = 1): Promise<void> {
  await addRule(host, "ct state established accept");
  // Connection tracking starts with the first such rule, and needs time to see each existing flow in both directions.
  await sleep(5_000);
  await addRule(host, `ct state new ${chance(share)} drop`);
}

/**
 * Puts the host behind a gateway that rewrites the source address of incoming packets. Call it before the host starts.
 */
export async function rewriteSources(host: Host): Promise<void> {
  await host.goBehindNat();
  const inside = String(host.consul["bind_addr"]);
  const source = ["-j", "SNAT", "--to-source", "10.78.0.254"];
  await host.router.exec("iptables", "-t", "nat", "-A", "POSTROUTING", "-d", inside, ...source);
}

/** Sets the MTU of the host and of its switch port. Call it before the host starts. */
export async function setMtu(host: Host, bytes: number): Promise<void> {
  await host.space.setMtu(bytes);
  // The sidecar reads its MTU in /sys, which shows the network namespace that mounted it.
  host.launcher = ["unshare", "--mount", "sh", "-c", 'mount -t sysfs sysfs /sys && exec "$@"', "sh"];
}
