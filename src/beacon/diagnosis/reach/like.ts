/**
 * Compares a client with its like: the other clients of its node pool, datacenter and class. Groups are compared, and not
 * single callers, because a node's eight peers rarely include two clients of a small pool. Pure.
 */
import { groupByKey } from "../../../base/group-by.js";
import type { PortKind } from "../../records/codecs/reach-codec.js";
import { type Call, type Client, hasRightAddress, isReached, isRecent, marginOf } from "./calls.js";

export type Like = ReturnType<typeof likeOf>;

/** Returns the questions that the rule asks about the other clients. */
export function likeOf(clients: readonly Client[], nowMs: number) {
  const isRouteOpen = comparisonOf(clients, ({ route }) => route);
  const doesCallerReach = reachingCallerTest(clients);
  const hasGroupAddress = comparisonOf(clients, (_, { offer }) => offer.group, hasRightAddress);
  const hasClusterAddress = comparisonOf(clients, () => "", hasRightAddress);
  const areReachedAtAll = pollOf(clients, (calls) => calls.some(isReached));
  const byGroup = groupByKey(clients, ({ offer }) => offer.group);
  return {
    isRouteOpen,
    /** Returns whether most of the like use their Consul address for workloads and this client does not, or the reverse. */
    hasOddAddress({ offer, usesConsulAddress }: Client): boolean {
      const group = byGroup.get(offer.group) ?? [];
      return group.filter((other) => other.usesConsulAddress !== usesConsulAddress).length * 2 > group.length - 1;
    },
    /** Returns whether this failed call would have succeeded on a sound client. */
    shouldSucceed(call: Call, client: Client): boolean {
      // No firewall explains a wrong address. If most clients have one, their workloads are not meant to be reached.
      if (!hasRightAddress(call)) return (hasGroupAddress(call, client) ?? hasClusterAddress(call, client)) === true;
      const reachesHost = () => client.calls.host.some((one) => one.caller === call.caller && isReached(one));
      return (isRouteOpen(call, client) ?? reachesHost()) && doesCallerReach(call);
    },
    /** Returns whether the group is open to some callers, but not to such as this one. */
    isKeptOut: (call: Call, client: Client): boolean =>
      isRouteOpen(call, client) === false && areReachedAtAll(client, call.kind) === true,
    areOpen: pollOf(clients, (calls) => marginOf(calls) > 0),
    areClosing: pollOf(clients, (calls) =>
      calls.some(({ wasReached, test }) => wasReached && isRecent(test.failure?.sinceMs ?? 0, nowMs)),
    ),
  };
}

/** Returns whether at least half of the calls like this one succeed, or undefined if only this client gets such calls. */
type Comparison = (call: Call, client: Client) => boolean | undefined;

/** Two calls of one kind are alike if they have the same key. */
export function comparisonOf(
  clients: readonly Client[],
  keyOf: (call: Call, client: Client) => string,
  succeeds = isReached,
): Comparison {
  const totals = new Map<string, { count: number; margin: number }>();
  for (const client of clients)
    for (const call of [...client.calls.host, ...client.calls.container]) {
      const key = `${call.kind} ${keyOf(call, client)}`;
      const { count = 0, margin = 0 } = totals.get(key) ?? {};
      totals.set(key, { count: count + 1, margin: margin + (succeeds(call) ? 1 : -1) });
    }
  return (call, client) => {
    const key = keyOf(call, client);
    const own = client.calls[call.kind].filter((one) => keyOf(one, client) === key);
    const { count = 0, margin = 0 } = totals.get(`${call.kind} ${key}`) ?? {};
    return count === own.length ? undefined : margin >= marginOf(own, succeeds);
  };
}

/**
 * The returned function says whether the calls to at least half of a client's like pass the test, or undefined if none
 * of them has a result. A client that remembers closed containers has one.
 */
function pollOf(clients: readonly Client[], passes: (calls: readonly Call[]) => boolean) {
  const byGroup = groupByKey(clients, ({ offer }) => offer.group);
  const voteOf = ({ calls, offer }: Client, kind: PortKind): boolean[] =>
    calls[kind].length > 0 || (kind === "container" && offer.containersClosedSinceMs) ? [passes(calls[kind])] : [];
  const tally = (votes: readonly boolean[]) => ({ all: votes.length, yes: votes.filter(Boolean).length });
  const totals = new Map<string, ReturnType<typeof tally>>();
  return (client: Client, kind: PortKind): boolean | undefined => {
    const { group } = client.offer;
    const key = `${kind} ${group}`;
    const total = totals.get(key) ?? tally((byGroup.get(group) ?? []).flatMap((one) => voteOf(one, kind)));
    totals.set(key, total);
    const own = tally(voteOf(client, kind));
    return total.all === own.all ? undefined : (total.yes - own.yes) * 2 >= total.all - own.all;
  };
}

/**
 * A caller that fails on all other clients of the route is no witness. In a small cluster, a load balancer's own sidecar
 * would otherwise make a route look open that is open only to it.
 */
function reachingCallerTest(clients: readonly Client[]): (call: Call) => boolean {
  const all = clients.flatMap(({ calls }) => [...calls.host, ...calls.container]);
  const byCaller = groupByKey(all, ({ caller }) => caller);
  return (call) => {
    const others = byCaller
      .get(call.caller)
      ?.filter((one) => one !== call && one.kind === call.kind && one.route === call.route);
    return !others?.length || others.some(isReached);
  };
}
