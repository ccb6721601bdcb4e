/** Collects the signed calls to the ports that clients offer. Pure. */
import { groupBy } from "../../../base/group-by.js";
import { kindOfPort, type PortKind, type PortOffer, type PortTest } from "../../records/codecs/reach-codec.js";
import type { NodeState } from "../../records/record.js";
import { isCurrent, isTrusted, type NodeView } from "../../trust/node-view.js";

export type ReachState = Pick<NodeState, "node" | "portOffer" | "portTests"> & Partial<Pick<NodeState, "address">>;

/** What one caller has found on one kind of a client's ports. One reached container is enough. */
export interface Call {
  caller: string;
  kind: PortKind;
  /** A test that succeeds, or else the one that has failed for longest. */
  test: PortTest;
  /** True if the call fails, and one of its ports was reached before. */
  wasReached: boolean;
  /** True if the caller has a result for each offered port of this kind. */
  isComplete: boolean;
  /** The same text for all calls from one group to another. A policy treats them alike. */
  route: string;
}

export interface Client {
  node: string;
  offer: PortOffer;
  /** True if Nomad gives allocations the address of the node's Consul agent. */
  usesConsulAddress: boolean;
  /** At most one call of each kind from each caller. */
  calls: Record<PortKind, Call[]>;
}

/** Returns the states that count as evidence. The last state of a node that is down says nothing about the present. */
export function currentStatesOf(nodes: Iterable<NodeView>): ReachState[] {
  return [...nodes].flatMap((view) => (isTrusted(view.trust) && isCurrent(view) && view.state?.record) || []);
}

/** A test of a port that is no longer offered is left out, so an allocation or a sidecar that stops raises no alarm. */
export function clientsOf(states: readonly ReachState[]): Client[] {
  const clients = new Map<string, Client>();
  for (const { node, address, portOffer: offer } of states)
    if (offer)
      clients.set(node, {
        node,
        offer,
        usesConsulAddress: offer.address === address,
        calls: { host: [], container: [] },
      });
  for (const state of states)
    for (const tests of groupBy(state.portTests ?? [], ({ peer }) => peer)) {
      const client = tests[0].peer === state.node ? undefined : clients.get(tests[0].peer);
      if (client === undefined) continue;
      for (const kind of ["host", "container"] as const) {
        const call = callOf(state, tests, client.offer, kind);
        if (call !== undefined) client.calls[kind].push(call);
      }
    }
  return [...clients.values()];
}

function callOf(from: ReachState, all: readonly PortTest[], offer: PortOffer, kind: PortKind): Call | undefined {
  const tests = all.filter((test) => kindOfPort(offer, test) === kind);
  const [test] = tests.sort((a, b) => (a.failure?.sinceMs ?? -1) - (b.failure?.sinceMs ?? -1));
  if (test === undefined) return undefined;
  const offered = kind === "host" ? [] : (offer.containerPorts ?? []);
  return {
    caller: from.node,
    kind,
    test,
    wasReached: test.failure !== undefined && tests.some(({ wasReached }) => wasReached),
    isComplete: offered.every((port) => tests.some((one) => one.port === port)),
    route: `${from.portOffer?.group}\n${offer.group}`,
  };
}

export function isReached({ test }: Call): boolean {
  return test.failure === undefined;
}

/** Returns how many more of the calls succeed than fail. */
export function marginOf(calls: readonly Call[], succeeds = isReached): number {
  return calls.reduce((margin, call) => margin + (succeeds(call) ? 1 : -1), 0);
}

export function hasRightAddress({ test }: Call): boolean {
  return test.failure?.what !== "wrong-address";
}

/** Within this time of a port's first failure, peers have confirmed that of every port that closed along with it. */
const CONFIRMATION_MS = 100_000;

export function isRecent(sinceMs: number, nowMs: number): boolean {
  return Math.abs(nowMs - sinceMs) < CONFIRMATION_MS;
}
