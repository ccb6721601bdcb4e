/**
 * Derives the addresses and ports that the kernel must count from this node's allocations and its peers' workloads.
 * nft-table.ts does the counting. There are three kinds of counter:
 *
 *   served   all traffic at a host port of a local allocation
 *   own      all traffic at the address of a local allocation in bridge mode
 *   far      traffic between this node's address and a host port of a peer's allocation
 *
 * The kernel creates three more kinds by itself:
 *
 *   uplink      traffic on the interface that `address` names
 *   forwarded   packets of a host port that went to the Docker container at the address `other`
 *   sender      packets from an address that came through the veth interface `other`
 */
import { isIP, isIPv6, SocketAddress } from "node:net";
import type { Endpoint, NodeState } from "../../../beacon/records/record.js";
import type { PeerReach } from "../../../sidecar/probe/thread/reach-history.js";
import { omitUndefined } from "../../../base/omit-undefined.js";

export type CounterKind = "served" | "own" | "far" | "uplink" | "forwarded" | "sender";

/** The placeholder for the other end of a job's bytes on an interface that is not billed, such as a tunnel. */
export const UNBILLED = "unbilled";

/** A counter is one element of an nftables set. Its direction is as seen from the workload. */
export interface Counter {
  kind: CounterKind;
  direction: "in" | "out";
  address: string;
  port?: number;
  /** The other end of the connection: an address, `internet`, `unknown` or UNBILLED. */
  other?: string;
}

export interface LocalAllocation {
  id: string;
  job: string;
  namespace: string;
  endpoints: readonly Endpoint[];
  /** An allocation in bridge mode has its own address, through which all its traffic passes. */
  ownAddress?: string;
  ownAddress6?: string;
  /** True even before Nomad has reported the address. */
  hasOwnNetwork?: boolean;
  /** If the allocation publishes ports from Docker's bridge, this is the number of its tasks. */
  dockerTasks?: number;
  /** Absent while the allocation runs. */
  phase?: "pending" | "ended";
  parentJob?: string;
  name?: string;
  createdAtMs?: number;
  /** Set if the allocation runs without a known address of its own. */
  portsOnly?: true;
  /** Set if some traffic cannot be attributed to the allocation. */
  partial?: true;
}

/** A peer is a trusted node, described by its signed state. */
export interface PeerNode {
  key: string;
  node: string;
  zone?: string | undefined;
  address: string;
  /** The peer's workloads can also be reached at this second address. */
  otherAddress?: string;
  /**
   * Present only for peers that share a measured link with this node. This node counts its traffic with their
   * workloads, so that both nodes' counts can be compared.
   */
  workloads?: readonly { id: string; endpoints?: readonly Endpoint[] }[];
}

/** A group holds the kernel counters that add up to one traffic figure. */
export interface CounterGroup {
  /** The group counts a local allocation's traffic, or traffic with a peer's allocation (`far`). */
  of: { allocation: LocalAllocation } | { far: { key: string; node: string; allocation: string } };
  counters: readonly Counter[];
  /** The counters of a local allocation's traffic at its host ports, which is the part that peers can confirm. */
  atPorts?: readonly Counter[];
}

/** The limit on the counters for peers' workloads, and on those in each set that the kernel fills. */
export const MAX_COUNTERS = 16_384;

/**
 * Returns a peer's addresses: the one in Consul's catalog, and the one at which it replies to this node's probes. Its
 * signed state alone could name any host, whose traffic would then count as the peer's. That self-reported address is
 * therefore trusted only while Consul's is unknown.
 */
export function peerAddresses(
  { address, probe }: Pick<NodeState, "address" | "probe">,
  inConsul: string | undefined,
  reach: PeerReach | undefined,
): Pick<PeerNode, "address" | "otherAddress"> {
  const answers = reach?.answeredAtMs !== undefined && reach.silentSinceMs === undefined;
  const answering = answers ? probe?.address : undefined;
  const own = address === answering ? address : (inConsul ?? address);
  const otherAddress = own === answering ? inConsul : answering;
  return { address: own, ...(otherAddress === undefined || otherAddress === own ? {} : { otherAddress }) };
}

/** Returns the counters to install. Invalid addresses and ports are dropped, because they go into nft commands. */
export function planCounterGroups(all: {
  address: string;
  allocations: readonly LocalAllocation[];
  peers: readonly PeerNode[];
}): CounterGroup[] {
  const address = canonicalAddress(all.address);
  const allocations = all.allocations.map(withValidAddresses);
  const peers = all.peers.flatMap((peer) => {
    const at = canonicalAddress(peer.address);
    return at === undefined ? [] : [{ ...peer, address: at }];
  });
  const own = allocations.flatMap((allocation): CounterGroup[] => {
    const atPorts = allocation.endpoints.flatMap((at) => inAndOutCounters("served", at));
    const atAddresses = ownAddressesOf(allocation).flatMap((at) => inAndOutCounters("own", { address: at }));
    const counters = atAddresses.length === 0 ? atPorts : atAddresses;
    return counters.length === 0 ? [] : [{ of: { allocation }, counters, atPorts }];
  });
  const others = peers.filter((peer) => peer.address !== address);
  if (address === undefined) return own;
  // An address that two nodes claim is counted for neither.
  const ownerOf = new Map<string, string | undefined>([[address, undefined]]);
  for (const { key, address: first, otherAddress = first } of others)
    for (const at of new Set([first, canonicalAddress(otherAddress)]))
      if (at !== undefined) ownerOf.set(at, ownerOf.has(at) ? undefined : key);
  const far = others.map(({ key, node, workloads = [] }) =>
    workloads.flatMap(({ id, endpoints = [] }): CounterGroup[] => {
      const counters = validEndpoints(endpoints)
        .filter((at) => ownerOf.get(at.address) === key)
        .flatMap((at) => inAndOutCounters("far", { ...at, other: address }));
      return counters.length === 0 ? [] : [{ of: { far: { key, node, allocation: id } }, counters }];
    }),
  );
  return [...own, ...takeFairShares(far)];
}

export function counterId({ kind, direction, address, port, other }: { [K in keyof Counter]?: unknown }): string {
  return [kind, direction, address, port, other].join(" ");
}

export function parseCounterId(id: string): Counter {
  const [kind, direction, address, port, other] = id.split(" ");
  return { kind, direction, address, ...(port && { port: Number(port) }), ...(other && { other }) } as Counter;
}

/** Returns the address as nft prints it, or undefined if it is not an IP address or has an IPv6 zone. */
export function canonicalAddress(address: string): string | undefined {
  const family = isIP(address);
  if (family === 0 || address.includes("%")) return undefined;
  return new SocketAddress({ address, family: family === 6 ? "ipv6" : "ipv4" }).address;
}

export function withValidAddresses({
  endpoints,
  ownAddress = "",
  ownAddress6 = "",
  ...rest
}: LocalAllocation): LocalAllocation {
  return omitUndefined({
    ...rest,
    endpoints: validEndpoints(endpoints),
    ownAddress: canonicalAddress(ownAddress),
    ownAddress6: canonicalAddress(ownAddress6),
  });
}

export function ownAddressesOf({ ownAddress, ownAddress6 }: LocalAllocation): string[] {
  return [...new Set([ownAddress, ownAddress6])].filter((address) => address !== undefined);
}

function validEndpoints(endpoints: readonly Endpoint[]): Endpoint[] {
  return endpoints.flatMap(({ address, port }) => {
    const at = canonicalAddress(address);
    return at === undefined || !Number.isInteger(port) || port < 1 || port > 65_535 ? [] : [{ address: at, port }];
  });
}

export function inAndOutCounters(kind: CounterKind, at: Omit<Counter, "kind" | "direction">): Counter[] {
  // No packet can match a pair of one IPv4 and one IPv6 address, so such a pair gets no counter.
  if (at.other !== undefined && isIPv6(at.address) !== isIPv6(at.other)) return [];
  return [
    { kind, direction: "in", ...at },
    { kind, direction: "out", ...at },
  ];
}

function counterCount(counted: readonly CounterGroup[]): number {
  return counted.reduce((sum, { counters }) => sum + counters.length, 0);
}

/**
 * Selects the groups of counters that fit into MAX_COUNTERS by max-min fairness, so that a peer with many ports cannot
 * displace the others. A share that one peer leaves unused goes to the others.
 */
function takeFairShares(byPeer: readonly CounterGroup[][]): CounterGroup[] {
  let left = MAX_COUNTERS;
  return [...byPeer]
    .sort((a, b) => counterCount(a) - counterCount(b))
    .flatMap((counted, i) => {
      let share = Math.floor(left / (byPeer.length - i));
      return counted.filter(({ counters: { length } }) => {
        if (length > share) return false;
        share -= length;
        left -= length;
        return true;
      });
    });
}
