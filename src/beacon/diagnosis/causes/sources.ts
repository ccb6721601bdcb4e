/**
 * Lists the kernel's counters that can explain a fault, each with its place, its words and its cure. The web UI includes
 * this table, so the code that reads the counters is in sidecar/measure/counters/kernel-formats.ts.
 */

export interface CounterSource<Name extends string = CounterName> {
  /** Nodes sign this name, so it must not change. */
  name: Name;
  /** The word that stands for the counter in the list of those that were read. */
  label: string;
  /** A `port` is each physical interface below the node's address, and the `interface` is the one that has it. */
  of: "port" | "interface" | "node";
  /** A smaller rise explains nothing. The default suits counters of packets. */
  minCount?: number;
  /** True if the value is 1 while a condition holds and 0 otherwise. It is a cause only while it is 1. */
  isCondition?: true;
  /** `NODE`, `DEVICE` and `COUNT` are replaced. Where a text has `{one|several}`, the count selects the word. */
  text: string;
  cure: string;
}

export const DEFAULT_MIN_COUNT = 5;
export const DEFAULT_GOSSIP_PORT = 8_301;

const SOURCES = [
  {
    name: "bond-member",
    label: "bond members",
    of: "port",
    minCount: 1,
    isCondition: true,
    text: "The bond member DEVICE of NODE has been down",
    cure: "Check its cable and its switch port.",
  },
  {
    name: "carrier",
    label: "carrier",
    of: "port",
    minCount: 1,
    text: "DEVICE of NODE has lost its carrier {once|COUNT times}",
    cure: "Reseat or replace its cable, or try another switch port.",
  },
  {
    name: "crc",
    label: "CRC",
    of: "port",
    text: "DEVICE of NODE has counted COUNT CRC errors",
    cure: "Replace its cable or transceiver.",
  },
  {
    name: "ring",
    label: "ring",
    of: "port",
    text: "DEVICE of NODE has missed COUNT packets in its receive ring",
    cure: "Increase the ring size with `ethtool -G DEVICE rx`.",
  },
  {
    name: "allowance",
    label: "cloud allowance",
    of: "port",
    text: "DEVICE of NODE has had COUNT packets exceed the cloud's network allowance",
    cure: "Choose a larger instance type. `ethtool -S DEVICE` shows which allowance was exceeded.",
  },
  {
    name: "send-queue",
    label: "send queue",
    of: "interface",
    text: "DEVICE of NODE has dropped COUNT UDP packets in its send queue",
    cure: "Reduce the traffic, or raise the limit that `tc -s qdisc show dev DEVICE` shows.",
  },
  {
    name: "softnet",
    label: "softnet",
    of: "node",
    text: "NODE has dropped COUNT packets in its softnet backlog",
    cure: "Raise net.core.netdev_max_backlog, or spread the interrupts over more CPUs.",
  },
  {
    name: "gossip-socket",
    label: "gossip socket",
    of: "node",
    text: "Consul's gossip socket on NODE has dropped COUNT packets",
    cure: "Give the Consul agent more CPU time, or raise net.core.rmem_max and restart the agent.",
  },
  {
    name: "conntrack",
    label: "connection table",
    of: "node",
    text: "NODE has dropped COUNT flows because its conntrack table was full",
    cure: "Raise net.netfilter.nf_conntrack_max.",
  },
  {
    name: "conntrack-full",
    label: "connection table",
    of: "node",
    minCount: 1,
    isCondition: true,
    text: "The connection table of NODE has been full",
    cure: "Raise net.netfilter.nf_conntrack_max.",
  },
  {
    name: "neighbours",
    label: "neighbour table",
    of: "node",
    text: "NODE has found its neighbour table full COUNT times",
    cure: "Raise net.ipv4.neigh.default.gc_thresh3 and its IPv6 counterpart.",
  },
] as const satisfies readonly CounterSource<string>[];

/** The prober counts these itself, for each peer. `PEER` is replaced too. */
const REFUSALS = [
  {
    name: "own-firewall",
    text: "The firewall of NODE has refused to send COUNT packets to PEER",
    cure: "Check the OUTPUT chain of NODE with `nft list ruleset` or `iptables -S OUTPUT`.",
  },
  {
    name: "no-route",
    text: "NODE has had no route for COUNT packets to PEER",
    cure: "Check the routes and interfaces of NODE with `ip route` and `ip address`.",
  },
  {
    name: "wireguard",
    text: "The WireGuard tunnel of NODE has refused to send COUNT packets to PEER",
    cure: "Run `wg show` on NODE, and check that a peer has an endpoint and that address among its allowed IPs.",
  },
] as const;

export type RefusalName = (typeof REFUSALS)[number]["name"];
export type CounterName = (typeof SOURCES)[number]["name"];
export const COUNTER_SOURCES: readonly CounterSource[] = SOURCES;
export const CAUSE_WORDS: readonly { name: string; label?: string; text: string; cure: string }[] = [
  ...REFUSALS,
  ...SOURCES,
];

/** These counters rise if the connection table is full. */
export const isTableCounter = (name: string): boolean => name === "conntrack" || name === "conntrack-full";
