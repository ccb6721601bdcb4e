/**
 * Declares the meter's nftables rules, none of which drops or changes a packet. See nft(8); tested with 1.0.6.
 *
 * A packet of an uplink, a container or a host port is counted in exactly one of the sets that the kernel fills:
 *
 *   _unbilled   a job's packet passes a tunnel, or another way out of the host that is not an uplink
 *   _internet   the other end has a public address that is neither a node's nor in a priced range
 *   _pairs      any other address, which gets a counter of its own
 *   _unknown    _pairs is full
 */
import { isIPv6 } from "node:net";
import type { AddressRange } from "../../../sidecar/measure/tariff.js";
import { canonicalAddress, MAX_COUNTERS, UNBILLED } from "./counters.js";
import { CONTAINER_BRIDGES, DOCKER_BRIDGE, type UplinkChoice } from "./uplinks.js";

/**
 * The `before` chain runs ahead of connection tracking (priority -200) and destination NAT (-100), and `after` behind
 * source NAT (100). The others run behind the firewall (0) and ahead of source NAT, where a container's packet has been
 * accepted and still has the container's address.
 */
const CHAIN_HOOKS = {
  before: "type filter hook prerouting priority -350",
  delivered: "type filter hook input priority 99",
  forwarded: "type filter hook forward priority 99",
  routed: "type filter hook postrouting priority 99",
  after: "type filter hook postrouting priority 350",
} as const;
const BRIDGES = `{ "${CONTAINER_BRIDGES.join('", "')}" }`;

interface CounterSet {
  /** Each entry is a chain that uses the set, followed by a condition if only some of its packets count. */
  chains: readonly `${keyof typeof CHAIN_HOOKS}${string}`[];
  /** The packet fields that form the set's key. ADDR stands for `ip` or `ip6`. */
  match: readonly string[];
}

const COUNTER_SETS: Readonly<Record<string, CounterSet>> = {
  uplink_in: { chains: ["before"], match: ["iifname"] },
  uplink_out: { chains: ["after"], match: ["oifname"] },
  served_in: { chains: ["before"], match: ["ADDR daddr", "th dport"] },
  served_out: { chains: ["after"], match: ["ADDR saddr", "th sport"] },
  own_in: { chains: ["routed"], match: ["ADDR daddr"] },
  // A packet between two containers of one bridge has no input interface in postrouting.
  own_out: {
    chains: ["delivered", `forwarded oifname ${BRIDGES}`, `routed oifname != ${BRIDGES}`],
    match: ["ADDR saddr"],
  },
  far_in: { chains: ["after"], match: ["ADDR daddr", "th dport", "ADDR saddr"] },
  far_out: { chains: ["before"], match: ["ADDR saddr", "th sport", "ADDR daddr"] },
};
/** The internet does not route these ranges: private, shared, loopback, link-local and multicast (RFC 6890). */
const PRIVATE_RANGES = {
  ip: "0.0.0.0/8, 10.0.0.0/8, 100.64.0.0/10, 127.0.0.0/8, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16, 224.0.0.0/3",
  ip6: "::/127, fc00::/7, fe80::/10, ff00::/8",
};
const ADDRESS_FAMILIES = [
  { suffix: "", addr: "ip", type: "ipv4_addr", nfproto: "ipv4" },
  { suffix: "6", addr: "ip6", type: "ipv6_addr", nfproto: "ipv6" },
] as const;
type AddressFamily = (typeof ADDRESS_FAMILIES)[number];

export function createTableCommands(table: string, ranges: readonly AddressRange[]): string[] {
  const lines = [
    `add table inet ${table} { flags owner; }`,
    `add set inet ${table} uplinks { type ifname; }`,
    `add set inet ${table} unbilled { type ifname; }`,
  ];
  for (const [hook, spec] of Object.entries(CHAIN_HOOKS))
    lines.push(`add chain inet ${table} ${hook} { ${spec}; policy accept; }`);
  for (const family of ADDRESS_FAMILIES) {
    const { suffix, addr, type } = family;
    const priced = ranges
      .filter(({ address }) => isIPv6(address) === (addr === "ip6"))
      .map(({ address, prefixLength }) => `${canonicalAddress(address)}/${prefixLength}`);
    const elements = `elements = { ${[PRIVATE_RANGES[addr], ...priced].join()} }`;
    lines.push(
      `add set inet ${table} nodes${suffix} { type ${type}; }`,
      `add set inet ${table} ranges${suffix} { type ${type}; flags interval; auto-merge; ${elements}; }`,
      ...Object.entries(COUNTER_SETS).flatMap(([name, set]) => counterCommands(table, name, set, family)),
    );
  }
  return lines;
}

/** Replaces the contents of the two sets of interfaces. */
export function uplinkCommands(table: string, { uplinks, unbilled }: UplinkChoice): string[] {
  return Object.entries({ uplinks, unbilled }).flatMap(([set, names]) => [
    `flush set inet ${table} ${set}`,
    ...names.map((name) => `add element inet ${table} ${set} { "${name}" }`),
  ]);
}

function counterCommands(table: string, name: string, { chains, match }: CounterSet, family: AddressFamily): string[] {
  const { suffix, addr, type, nfproto } = family;
  const set = name + suffix;
  const typeOf = (field: string) =>
    field.startsWith("ADDR") ? type : field.startsWith("th") ? "inet_service" : "ifname";
  const types = match.map(typeOf).join(" . ");
  const key = match.map((field) => field.replace("ADDR", addr)).join(" . ");
  const ports = match.some((field) => field.startsWith("th")) ? "meta l4proto { tcp, udp }" : "";
  const rules = (rule: string) => chains.map((chain) => `add rule inet ${table} ${chain} ${ports} ${rule}`);
  const totals = `add set inet ${table} ${set} { type ${types}; counter; }`;
  if (name.startsWith("far")) return [totals, ...rules(`${key} @${set}`)];

  const isIncoming = name.endsWith("in");
  const isUplink = name.startsWith("uplink");
  const other = `${addr} ${isIncoming ? "saddr" : "daddr"}`;
  const [ownSide, otherSide] = isIncoming ? ["oifname", "iifname"] : ["iifname", "oifname"];
  const countIn = (part: string, keyTypes: string, fields: string, condition = "") => [
    `add set inet ${table} ${set}_${part} { type ${keyTypes}; flags dynamic; size ${MAX_COUNTERS}; }`,
    `add rule inet ${table} ${set} ${condition} update @${set}_${part} { ${fields} counter } return`,
  ];
  const lines = [
    `add chain inet ${table} ${set}`,
    ...(isUplink ? [] : countIn(UNBILLED, types, key, `${otherSide} @unbilled`)),
    ...countIn("internet", types, key, `${other} != @ranges${suffix} ${other} != @nodes${suffix}`),
    ...countIn("pairs", `${types} . ${type}`, `${key} . ${other}`),
    ...countIn("unknown", types, key),
  ];
  if (isUplink) return [...lines, ...rules(`meta nfproto ${nfproto} ${key} @uplinks jump ${set}`)];

  lines.push(totals, ...rules(`${key} @${set} jump ${set}`));
  // A container is counted before its address is known, so that its first bytes are not lost.
  if (name.startsWith("own")) lines.push(...rules(`${ownSide} ${BRIDGES} ${key} != @${set} jump ${set}`));
  return lines;
}

/**
 * Adds the rules that note which host port is forwarded to which container, and which veth interface uses an address.
 * They need two more tables. Only the bridge family sees that interface, and `ct` in the inet family would turn on
 * connection tracking for IPv6, which Docker may not use.
 */
export function dockerCommands(table: string): string[] {
  // The timeout is longer than the longest interval between two reads.
  const flags = `flags dynamic, timeout; timeout 15m; size ${MAX_COUNTERS};`;
  const isForwarded = "meta l4proto { tcp, udp } ct status dnat";
  const note = (container: string) =>
    `update @forwarded_in { ct original ip daddr . ct original proto-dst . ip ${container} counter }`;
  return [
    `add table ip ${table} { flags owner; }`,
    `add set ip ${table} forwarded_in { type ipv4_addr . inet_service . ipv4_addr; ${flags} }`,
    `add chain ip ${table} requests { ${CHAIN_HOOKS.after}; policy accept; }`,
    `add rule ip ${table} requests oifname "${DOCKER_BRIDGE}" ${isForwarded} ct state new ${note("daddr")}`,
    // Replies reveal the connections that are older than the table. A reset can come from an address's next user.
    `add chain ip ${table} replies { type filter hook prerouting priority -150; policy accept; }`,
    `add rule ip ${table} replies tcp flags & rst == rst return`,
    `add rule ip ${table} replies iifname "${DOCKER_BRIDGE}" ${isForwarded} ct direction reply ${note("saddr")}`,
    `add table bridge ${table} { flags owner; }`,
    `add chain bridge ${table} senders { ${CHAIN_HOOKS.before}; policy accept; }`,
    `add rule bridge ${table} senders ip6 saddr { ::, fe80::/10 } return`,
    ...ADDRESS_FAMILIES.flatMap(({ suffix, addr, type }) => [
      `add set bridge ${table} sender_out${suffix} { type ${type} . ifname; ${flags} }`,
      `add rule bridge ${table} senders iifname "veth*" update @sender_out${suffix} { ${addr} saddr . iifname counter }`,
    ]),
  ];
}
