/**
 * Which addresses and ports the kernel counts, from this node's allocations and its peers' workloads. nft-table.ts does
 * the counting.
 *
 *   served   host port of an allocation here          own   address of an allocation with a network of its own
 *   peer     of the served, what one peer exchanged   far   host port of an allocation on a peer, from this node's address
 */
import { isIP, isIPv6, SocketAddress } from "node:net";
import type { Endpoint, NodeState } from "../../beacon/records/record.js";
import type { UsagePeer } from "../../beacon/proofs/usage-record.js";
import type { PeerReach } from "../../sidecar/probe/links/reach-history.js";

export type SetKind = "served" | "own" | "peer" | "far";

/** One element of one of the table's sets. In and out are the workload's. */
export interface Counter {
  kind: SetKind;
  direction: "in" | "out";
  /** The workload's. */
  address: string;
  port?: number;
  /** At the other end. */
  other?: string;
}

/** An allocation here, as Nomad has it. */
export interface LocalAllocation {
  id: string;
  job: string;
  namespace: string;
  endpoints: readonly Endpoint[];
  /** Of its own network (bridge mode): all that it exchanges passes there. */
  ownAddress?: string;
}

/** A trusted node, from its signed record. */
export interface PeerNode {
  key: string;
  node: string;
  address: string;
  /** Where its workloads can be reached too. */
  otherAddress?: string;
  /**
   * The nodes that this one has a link with, whose counts are compared. Absent: none of its workloads are counted here.
   */
  workloads?: readonly { id: string; endpoints?: readonly Endpoint[] }[];
}

export interface Counted {
  /** One total of it: an allocation's, its share with one peer, or an allocation of a peer. */
  of:
    | { allocation: LocalAllocation; peer?: Pick<UsagePeer, "key" | "node"> }
    | { far: { key: string; node: string; allocation: string } };
  counters: readonly Counter[];
}

/**
 * Elements of the kernel's sets: a node with more pairs of workload and peer counts its workloads, and no peers. As
 * many more are for the workloads of peers, each of which has its share.
 */
const MAX_PAIRS = 16_384;

/**
 * A node's addresses are the one that Consul has, and the one where it answers this node's probes. Its record alone
 * could name any host, whose traffic would then count as the node's. It is believed only while Consul's address is not
 * known.
 */
export function addressesOf(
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

/** Only valid IP addresses and ports, because they become part of a command for nft. */
export function countersFor(all: {
  address: string;
  allocations: readonly LocalAllocation[];
  peers: readonly PeerNode[];
}): Counted[] {
  const address = canonical(all.address);
  const allocations = all.allocations.map(({ ownAddress, ...allocation }): LocalAllocation => {
    const own = ownAddress === undefined ? undefined : canonical(ownAddress);
    return {
      ...allocation,
      endpoints: reachable(allocation.endpoints),
      ...(own === undefined ? {} : { ownAddress: own }),
    };
  });
  const peers = all.peers.flatMap((peer) => {
    const at = canonical(peer.address);
    return at === undefined ? [] : [{ ...peer, address: at }];
  });
  const own = allocations.flatMap((allocation): Counted[] => {
    const counters =
      allocation.ownAddress === undefined
        ? allocation.endpoints.flatMap((at) => bothWays("served", at))
        : bothWays("own", { address: allocation.ownAddress });
    return counters.length === 0 ? [] : [{ of: { allocation }, counters }];
  });
  const others = peers.filter((peer) => peer.address !== address);
  if (address === undefined) return own;
  const pairs = allocations.flatMap((allocation) =>
    others.flatMap(({ key, node, address: other }): Counted[] => {
      const counters = allocation.endpoints.flatMap((at) => bothWays("peer", { ...at, other }));
      return counters.length === 0 ? [] : [{ of: { allocation, peer: { key, node } }, counters }];
    }),
  );
  // An address that two nodes claim is neither's.
  const ownerOf = new Map<string, string | undefined>([[address, undefined]]);
  for (const { key, address: first, otherAddress = first } of others)
    for (const at of new Set([first, canonical(otherAddress)]))
      if (at !== undefined) ownerOf.set(at, ownerOf.has(at) ? undefined : key);
  const far = others.map(({ key, node, workloads = [] }) =>
    workloads.flatMap(({ id, endpoints = [] }): Counted[] => {
      const counters = reachable(endpoints)
        .filter((at) => ownerOf.get(at.address) === key)
        .flatMap((at) => bothWays("far", { ...at, other: address }));
      return counters.length === 0 ? [] : [{ of: { far: { key, node, allocation: id } }, counters }];
    }),
  );
  return [...own, ...(sizeOf(pairs) > MAX_PAIRS ? [] : pairs), ...shared(far)];
}

export function counterId({ kind, direction, address, port, other }: { [K in keyof Counter]?: unknown }): string {
  return [kind, direction, address, port, other].join(" ");
}

/** In the spelling that nft prints. */
function canonical(address: string): string | undefined {
  const family = isIP(address);
  if (family === 0 || address.includes("%")) return undefined;
  return new SocketAddress({ address, family: family === 6 ? "ipv6" : "ipv4" }).address;
}

function reachable(endpoints: readonly Endpoint[]): Endpoint[] {
  return endpoints.flatMap(({ address, port }) => {
    const at = canonical(address);
    return at === undefined || !Number.isInteger(port) || port < 1 || port > 65_535 ? [] : [{ address: at, port }];
  });
}

function bothWays(kind: SetKind, at: Omit<Counter, "kind" | "direction">): Counter[] {
  // A packet is either IPv4 or IPv6.
  if (at.other !== undefined && isIPv6(at.address) !== isIPv6(at.other)) return [];
  return [
    { kind, direction: "in", ...at },
    { kind, direction: "out", ...at },
  ];
}

function sizeOf(counted: readonly Counted[]): number {
  return counted.reduce((sum, { counters }) => sum + counters.length, 0);
}

/**
 * By peer. Each peer has a share, so that one with many ports does not displace the others. An unused share is given to
 * the others.
 */
function shared(byPeer: readonly Counted[][]): Counted[] {
  let left = MAX_PAIRS;
  return [...byPeer]
    .sort((a, b) => sizeOf(a) - sizeOf(b))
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
