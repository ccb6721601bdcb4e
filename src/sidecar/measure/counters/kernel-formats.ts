/**
 * Parses the kernel's counters. The formats follow the kernel's Documentation/ABI/testing/sysfs-class-net*,
 * networking/bonding.rst, lnstat(8) and ena.rst. The caller does the I/O.
 */
import type { CounterName } from "../../../beacon/diagnosis/causes/sources.js";

/** Each method returns an empty text if what it asks for is absent or unreadable. */
export interface Kernel {
  file(path: string): Promise<string>;
  /** Returns the output of `ethtool -S`. */
  driverStatistics(device: string): Promise<string>;
}

/** Resolves with undefined if the counter is absent or unreadable. */
type ReadCounter = (kernel: Kernel, at: { device: string; gossipPort: number }) => Promise<number | undefined>;

const CONNTRACK_STATISTICS = "/proc/net/stat/nf_conntrack";
/** Entries expire all the time, so a full table is rarely read at its limit. */
const FULL_TABLE_RATIO = 0.98;

export const READ_COUNTER: Readonly<Record<CounterName, ReadCounter>> = {
  "bond-member": async (kernel, { device }) => {
    const status = (await kernel.file(`/sys/class/net/${device}/bonding_slave/mii_status`)).trim();
    return status === "" ? undefined : Number(status !== "up");
  },
  carrier: sysfs("carrier_down_count"),
  crc: sysfs("statistics/rx_crc_errors"),
  // Drivers differ in which of these they use, and some count one packet in several.
  ring: sysfs("statistics/rx_missed_errors", "statistics/rx_over_errors", "statistics/rx_fifo_errors"),
  allowance: async (kernel, { device }) => {
    if (!/^DRIVER=ena$/m.test(await kernel.file(`/sys/class/net/${device}/device/uevent`))) return undefined;
    // The allowance "linklocal" limits only requests to the cloud's own services.
    return sumOf(await kernel.driverStatistics(device), /\b(?:bw_in|bw_out|pps|conntrack)_allowance_exceeded: (\d+)/g);
  },
  // The queue's own count needs netlink. This one has its UDP packets, among which are the probes.
  "send-queue": async (kernel) => {
    const [v4, v6] = await Promise.all([kernel.file("/proc/net/snmp"), kernel.file("/proc/net/snmp6")]);
    const udp = (v4.match(/^Udp: .*$/gm) ?? []).join("\n");
    return sum([...columns(udp, ["SndbufErrors"], 10), sumOf(v6, /^Udp6SndbufErrors\s+(\d+)/gm)]);
  },
  softnet: async (kernel) => sumOf(await kernel.file("/proc/net/softnet_stat"), /^\w+ (\w+)/gm, 16),
  "gossip-socket": async (kernel, { gossipPort }) => {
    const tables = await Promise.all([kernel.file("/proc/net/udp"), kernel.file("/proc/net/udp6")]);
    const port = gossipPort.toString(16).toUpperCase().padStart(4, "0");
    return sumOf(tables.join("\n"), new RegExp(`^ *\\d+: \\w+:${port} .* (\\d+) *$`, "gm"));
  },
  conntrack: async (kernel) => {
    const table = await kernel.file(CONNTRACK_STATISTICS);
    const dropped = sum(columns(table, ["drop", "early_drop"], 16));
    // A clash of two flows, as in a NAT without free ports, counts as both `drop` and `insert_failed`.
    return dropped && Math.max(0, dropped - (sum(columns(table, ["insert_failed"], 16)) ?? 0));
  },
  // A kernel without CONFIG_NF_CONNTRACK_PROCFS, such as Ubuntu's, shows only the size of the table.
  "conntrack-full": async (kernel) => {
    if ((await kernel.file(CONNTRACK_STATISTICS)) !== "") return undefined;
    const max = Number(await kernel.file("/proc/sys/net/netfilter/nf_conntrack_max"));
    const count = Number(await kernel.file("/proc/sys/net/netfilter/nf_conntrack_count"));
    return max > 0 ? Number(count >= FULL_TABLE_RATIO * max) : undefined;
  },
  neighbours: async (kernel) => {
    const tables = await Promise.all(["arp", "ndisc"].map((table) => kernel.file(`/proc/net/stat/${table}_cache`)));
    return sum(tables.flatMap((table) => columns(table, ["table_fulls"], 16)));
  },
};

/** Returns a reader of the largest of these files of an interface. */
function sysfs(...files: string[]): ReadCounter {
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
