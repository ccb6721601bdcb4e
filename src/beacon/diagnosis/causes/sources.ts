/**
 * Lists the kernel's counters that can explain a fault, each with its place, its words and its cure. The formats follow
 * the kernel's Documentation/ABI/testing/sysfs-class-net*, networking/bonding.rst, lnstat(8) and ena.rst. The caller
 * does the I/O.
 */

/** Each method returns an empty text if what it asks for is absent or unreadable. */
export interface Kernel {
  file(path: string): Promise<string>;
  /** Returns the output of `ethtool -S`. */
  driverStatistics(device: string): Promise<string>;
}

export interface CounterSource {
  /** Nodes sign this name, so it must not change. */
  name: string;
  /** The word that stands for the counter in the list of those that were read. */
  label: string;
  /** A `port` is each physical interface below the node's address, and the `interface` is the one that has it. */
  of: "port" | "interface" | "node";
  /** Returns undefined if the counter is absent or unreadable. */
  read(kernel: Kernel, at: { device: string; gossipPort: number }): Promise<number | undefined>;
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
const CONNTRACK_STATISTICS = "/proc/net/stat/nf_conntrack";
/** Entries expire all the time, so a full table is rarely read at its limit. */
const FULL_TABLE_RATIO = 0.98;

export const COUNTER_SOURCES: readonly CounterSource[] = [
  {
    name: "bond-member",
    label: "bond members",
    of: "port",
    read: async (kernel, { device }) => {
      const status = (await kernel.file(`/sys/class/net/${device}/bonding_slave/mii_status`)).trim();
      return status === "" ? undefined : Number(status !== "up");
    },
    minCount: 1,
    isCondition: true,
    text: "The bond member DEVICE of NODE has been down",
    cure: "Check its cable and its switch port.",
  },
  {
    name: "carrier",
    label: "carrier",
    of: "port",
    read: sysfs("carrier_down_count"),
    minCount: 1,
    text: "DEVICE of NODE has lost its carrier {once|COUNT times}",
    cure: "Reseat or replace its cable, or try another switch port.",
  },
  {
    name: "crc",
    label: "CRC",
    of: "port",
    read: sysfs("statistics/rx_crc_errors"),
    text: "DEVICE of NODE has counted COUNT CRC errors",
    cure: "Replace its cable or transceiver.",
  },
  {
    name: "ring",
    label: "ring",
    of: "port",
    // Drivers differ in which of these they use, and some count one packet in several.
    read: sysfs("statistics/rx_missed_errors", "statistics/rx_over_errors", "statistics/rx_fifo_errors"),
    text: "DEVICE of NODE has missed COUNT packets in its receive ring",
    cure: "Increase the ring size with `ethtool -G DEVICE rx`.",
  },
  {
    name: "allowance",
    label: "cloud allowance",
    of: "port",
    read: async (kernel, { device }) => {
      if (!/^DRIVER=ena$/m.test(await kernel.file(`/sys/class/net/${device}/device/uevent`))) return undefined;
      // The allowance "linklocal" limits only requests to the cloud's own services.
      return sumOf(
        await kernel.driverStatistics(device),
        /\b(?:bw_in|bw_out|pps|conntrack)_allowance_exceeded: (\d+)/g,
      );
    },
    text: "DEVICE of NODE has had COUNT packets exceed the cloud's network allowance",
    cure: "Choose a larger instance type. `ethtool -S DEVICE` shows which allowance was exceeded.",
  },
  {
    name: "send-queue",
    label: "send queue",
    of: "interface",
    // The queue's own count needs netlink. This one has its UDP packets, among which are the probes.
    read: async (kernel) => {
      const [v4, v6] = await Promise.all([kernel.file("/proc/net/snmp"), kernel.file("/proc/net/snmp6")]);
      const udp = (v4.match(/^Udp: .*$/gm) ?? []).join("\n");
      return sum([...columns(udp, ["SndbufErrors"], 10), sumOf(v6, /^Udp6SndbufErrors\s+(\d+)/gm)]);
    },
    text: "DEVICE of NODE has dropped COUNT UDP packets in its send queue",
    cure: "Reduce the traffic, or raise the limit that `tc -s qdisc show dev DEVICE` shows.",
  },
  {
    name: "softnet",
    label: "softnet",
    of: "node",
    read: async (kernel) => sumOf(await kernel.file("/proc/net/softnet_stat"), /^\w+ (\w+)/gm, 16),
    text: "NODE has dropped COUNT packets in its softnet backlog",
    cure: "Raise net.core.netdev_max_backlog, or spread the interrupts over more CPUs.",
  },
  {
    name: "gossip-socket",
    label: "gossip socket",
    of: "node",
    read: async (kernel, { gossipPort }) => {
      const tables = await Promise.all([kernel.file("/proc/net/udp"), kernel.file("/proc/net/udp6")]);
      const port = gossipPort.toString(16).toUpperCase().padStart(4, "0");
      return sumOf(tables.join("\n"), new RegExp(`^ *\\d+: \\w+:${port} .* (\\d+) *$`, "gm"));
    },
    text: "Consul's gossip socket on NODE has dropped COUNT packets",
    cure: "Give the Consul agent more CPU time, or raise net.core.rmem_max and restart the agent.",
  },
  {
    name: "conntrack",
    label: "connection table",
    of: "node",
    read: async (kernel) => {
      const table = await kernel.file(CONNTRACK_STATISTICS);
      const dropped = sum(columns(table, ["drop", "early_drop"], 16));
      // A clash of two flows, as in a NAT without free ports, counts as both `drop` and `insert_failed`.
      return dropped && Math.max(0, dropped - (sum(columns(table, ["insert_failed"], 16)) ?? 0));
    },
    text: "NODE has dropped COUNT flows because its conntrack table was full",
    cure: "Raise net.netfilter.nf_conntrack_max.",
  },
  {
    name: "conntrack-full",
    label: "connection table",
    of: "node",
    // A kernel without CONFIG_NF_CONNTRACK_PROCFS, such as Ubuntu's, shows only the size of the table.
    read: async (kernel) => {
      if ((await kernel.file(CONNTRACK_STATISTICS)) !== "") return undefined;
      const max = Number(await kernel.file("/proc/sys/net/netfilter/nf_conntrack_max"));
      const count = Number(await kernel.file("/proc/sys/net/netfilter/nf_conntrack_count"));
      return max > 0 ? Number(count >= FULL_TABLE_RATIO * max) : undefined;
    },
    minCount: 1,
    isCondition: true,
    text: "The connection table of NODE has been full",
    cure: "Raise net.netfilter.nf_conntrack_max.",
  },
  {
    name: "neighbours",
    label: "neighbour table",
    of: "node",
    read: async (kernel) => {
      const tables = await Promise.all(["arp", "ndisc"].map((table) => kernel.file(`/proc/net/stat/${table}_cache`)));
      return sum(tables.flatMap((table) => columns(table, ["table_fulls"], 16)));
    },
    text: "NODE has found its neighbour table full COUNT times",
    cure: "Raise net.ipv4.neigh.default.gc_thresh3 and its IPv6 counterpart.",
  },
];

/** Returns a reader of the largest of these files of an interface. */
function sysfs(...files: string[]): CounterSource["read"] {
  return async (kernel, { device }) => {
    const texts = await Promise.all(files.map((file) => kernel.file(`/sys/class/net/${device}/${file}`)));
    const values = texts.flatMap((text) => sumOf(text, /^(\d+)$/gm) ?? []);
    return values.length === 0 ? undefined : Math.max(...values);
  };
}

/** Returns the values in the named columns of a table whose first line has the names. */
function columns(table: string, names: readonly string[], radix: number): number[] {
  const [header = [], ...rows] = table.split("\n").map((line) => line.trim().split(/\s+/));
  return rows.flatMap((row) => row.filter((_, i) => names.includes(header[i] ?? "")).map((n) => parseInt(n, radix)));
}

/** Adds up the first group of each match. */
function sumOf(text: string, pattern: RegExp, radix = 10): number | undefined {
  return sum([...text.matchAll(pattern)].map(([, digits = ""]) => parseInt(digits, radix)));
}

function sum(values: readonly (number | undefined)[]): number | undefined {
  const known = values.filter((value): value is number => Number.isSafeInteger(value));
  return known.length === 0 ? undefined : known.reduce((a, b) => a + b);
}
