/** Generates the offers and calls that the sidecars of a cluster sign, from a description of its firewalls. */
import { omitUndefined } from "../../src/base/omit-undefined.js";
import { calledAccessOf } from "../../src/beacon/diagnosis/reach/access.js";
import type { ReachState } from "../../src/beacon/diagnosis/reach/calls.js";
import type { PortFailure, PortKind, PortOffer, PortTest } from "../../src/beacon/records/codecs/reach-codec.js";
import { NOW_MS } from "./records.js";
import { seededRandom, shuffled } from "./seeded-random.js";

/** Nodes are numbered from 1. */
export interface CalledCluster {
  size: number;
  seed?: number;
  groupOf?: (node: number) => string;
  /** Returns true if the call fails now. */
  blocks?: (caller: number, target: number, kind: PortKind, port: number) => boolean;
  /** The same for the past. By default it was like the present. */
  blocked?: CalledCluster["blocks"];
  failure?: PortFailure;
  failedAtMs?: number;
  /** Changes the node's offer, which by default has a host port and two containers. Null removes it. */
  offerOf?: (node: number) => { [K in keyof PortOffer]?: PortOffer[K] | undefined } | null | undefined;
  /** The node has a new host port, which its peers do not know yet, and has no results itself. */
  hasRestarted?: (node: number) => boolean;
  /** A liar says this of every port, and that it reached the port before. */
  lieOf?: (node: number) => "reached" | "blocked" | undefined;
}

export const HOST_PORT = 20_000;
export const CONTAINER_PORTS = [21_000, 22_000] as const;
const RINGS = 4;

export const nodeName = (node: number): string => `node-${node}`;

export function calledStates(cluster: CalledCluster): ReachState[] {
  const { size, seed = 1, blocks = () => false, blocked = blocks, hasRestarted, lieOf } = cluster;
  const { failure: what = "blocked", failedAtMs: sinceMs = NOW_MS - 300_000 } = cluster;
  const nodes = Array.from({ length: size }, (_, i) => i + 1);
  const offers = new Map(nodes.map((node) => [node, offerOf(cluster, node)]));
  const peers = peersOf(nodes, seed);
  const testsOf = (caller: number, target: number): PortTest[] => {
    const { address = "", hostPort, containerPorts = [] } = offers.get(target) ?? {};
    const testOf = (kind: PortKind, port: number): PortTest => {
      const lie = lieOf?.(caller);
      const test = { peer: nodeName(target), address, port };
      if (lie === "reached" || (lie === undefined && !blocks(caller, target, kind, port))) return test;
      // A caller also learns from the offer that most others have reached the port.
      const reachedBy = [...peers(target)].filter((one) => !blocked(one, target, kind, port));
      const wasReached = lie !== undefined || reachedBy.includes(caller) || reachedBy.length * 2 > peers(target).size;
      return omitUndefined({ ...test, failure: { what, sinceMs }, wasReached: wasReached || undefined });
    };
    const [first, second] = containerPorts.map((port) => testOf("container", port));
    return [hostPort && testOf("host", hostPort), first, first?.failure && second].filter((test) => !!test);
  };
  return nodes.map((node) => {
    const offer = offers.get(node);
    if (hasRestarted?.(node))
      return omitUndefined({ node: nodeName(node), portOffer: offer && { ...offer, hostPort: 1 } });
    const portTests = [...peers(node)].flatMap((peer) => testsOf(node, peer));
    return omitUndefined({ node: nodeName(node), portOffer: offer, portTests });
  });
}

/** Returns the states after each client that found its containers closed has lost them. */
export function withoutClosedContainers(states: readonly ReachState[]): ReachState[] {
  const calls = states.flatMap((state) =>
    [...new Set(state.portTests?.map(({ peer }) => peer))].map((peer) => ({ peer, state })),
  );
  const byPeer = Map.groupBy(calls, ({ peer }) => peer);
  return states.map((own) => {
    const access = calledAccessOf(own, byPeer.get(own.node)?.map(({ state }) => state) ?? []);
    if (!own.portOffer?.containerPorts?.every((port) => access.get(port) === "closed")) return own;
    const { containerPorts: _, usesContainerPorts: __, ...offer } = own.portOffer;
    const failedBehindFirewall = access.get(offer.hostPort ?? 0) === "closed" || undefined;
    const closed = omitUndefined({ containersClosedSinceMs: NOW_MS - 240_000, failedBehindFirewall });
    return { ...own, portOffer: { ...offer, ...closed } };
  });
}

function offerOf({ groupOf, offerOf: changesOf }: CalledCluster, node: number): PortOffer | undefined {
  const changes = changesOf?.(node);
  const usual = {
    address: `10.0.${node >> 8}.${node & 255}`,
    group: groupOf?.(node) ?? "default/dc1/",
    sinceMs: NOW_MS - 3_600_000,
    hostPort: HOST_PORT,
    containerPorts: [...CONTAINER_PORTS],
    usesContainerPorts: true,
  };
  return changes === null ? undefined : (omitUndefined({ ...usual, ...changes }) as PortOffer);
}

/** As in a real cluster, a node's peers are all others, or its neighbours on four rings. */
function peersOf(nodes: readonly number[], seed: number): (node: number) => ReadonlySet<number> {
  if (nodes.length <= 2 * RINGS + 1) return (node) => new Set(nodes.filter((other) => other !== node));
  const random = seededRandom(seed);
  const peers = new Map(nodes.map((node) => [node, new Set<number>()]));
  for (let ring = 0; ring < RINGS; ring++)
    shuffled(nodes, random).forEach((node, at, order) => {
      const next = order[(at + 1) % order.length] ?? node;
      peers.get(node)?.add(next);
      peers.get(next)?.add(node);
    });
  return (node) => peers.get(node) ?? new Set();
}
