/** Says whether other nodes reach each client's ports, whatever the reason. Moves depend on this, and not on a finding. Pure. */
import { groupByKey } from "../../../base/group-by.js";
import { kindOfPort, type PortKind } from "../../records/codecs/reach-codec.js";
import type { NodeView } from "../../trust/node-view.js";
import { silenceLookup } from "../silences/matching.js";
import { type Client, clientsOf, currentStatesOf, isReached, marginOf, type ReachState } from "./calls.js";
import { comparisonOf } from "./like.js";

/** `closed` can be a fault or a policy. A port is `awaited` until a peer has signed a result, however long that takes. */
export type Access = "open" | "closed" | "awaited" | "not-offered";

export interface PortAccess {
  /** The sidecar's own dynamic port. */
  host: Access;
  /** One reached container makes this `open`. After a failure it stays `closed` until then, even without a container. */
  containers: Access;
  /** True if an accepted silence covers the node's ports, with or without a finding. */
  isAccepted: boolean;
}

/** Returns the access by node name. A node has no entry if it signs no offer, or has no current state. */
export function portAccessOf(nodes: readonly NodeView[], nowMs: number): Map<string, PortAccess> {
  const clients = clientsOf(currentStatesOf(nodes));
  const isOpen = openPortTest(clients);
  const acceptanceOf = silenceLookup(nodes, nowMs, ({ mode }) => mode === "accepted");
  const accessOf = (client: Client, kind: PortKind, isOffered: boolean): Access => {
    if (client.calls[kind].length > 0) return isOpen(client, kind) ? "open" : "closed";
    if (kind === "container" && client.offer.containersClosedSinceMs !== undefined) return "closed";
    return isOffered ? "awaited" : "not-offered";
  };
  return new Map(
    clients.map((client) => {
      const { node, offer } = client;
      const silence = acceptanceOf({ kind: "workload-ports", scope: "host", level: "bad", nodes: [node], links: 0 });
      const host = accessOf(client, "host", offer.hostPort !== undefined);
      const containers = accessOf(client, "container", offer.containerPorts !== undefined);
      return [node, { host, containers, isAccepted: silence !== undefined }];
    }),
  );
}

/**
 * A port is open if most of its callers reach it. If pools are closed to each other, that majority depends on which
 * peers a client happens to have. So a client that behaves exactly like the rest of its group gets the group's result.
 */
function openPortTest(clients: readonly Client[]): (client: Client, kind: PortKind) => boolean {
  const isLikeOpen = comparisonOf(clients, ({ route }) => route);
  const margins = new Map<string, number>();
  for (const { offer, calls } of clients)
    for (const [kind, ofKind] of Object.entries(calls))
      margins.set(`${kind} ${offer.group}`, (margins.get(`${kind} ${offer.group}`) ?? 0) + marginOf(ofKind));
  return (client, kind) => {
    const calls = client.calls[kind];
    const isTypical = calls.every((call) => isLikeOpen(call, client) === isReached(call));
    return (isTypical ? (margins.get(`${kind} ${client.offer.group}`) ?? 0) : marginOf(calls)) > 0;
  };
}

/**
 * Returns the results of a node's own ports by port number, for the node to remember. A port has none before it is
 * called, if its callers are evenly split, or if only its own group reaches it.
 */
export function calledAccessOf(own: ReachState, peers: readonly ReachState[]): Map<number, "open" | "closed"> {
  const votes = peers.flatMap(({ node, portOffer, portTests = [] }) => {
    const tests = portTests.filter((test) => test.peer === own.node && kindOfPort(own.portOffer, test) !== undefined);
    const byPort = new Map(node === own.node ? [] : tests.map(({ port, failure }) => [port, failure ? -1 : 1]));
    return [...byPort].map(([port, vote]) => ({ port, vote, isLike: portOffer?.group === own.portOffer?.group }));
  });
  const sumOf = (some: typeof votes): number => some.reduce((sum, { vote }) => sum + vote, 0);
  const results = new Map<number, "open" | "closed">();
  for (const [port, all] of groupByKey(votes, (one) => one.port))
    if (sumOf(all) > 0) results.set(port, "open");
    else if (sumOf(all) < 0 && sumOf(all.filter(({ isLike }) => isLike)) <= 0) results.set(port, "closed");
  return results;
}

/** The numbers of clients on which most callers reach the sidecar's dynamic port, and a container. */
export interface ReachedClients {
  hostPorts: number;
  containers: number;
}

export function countReachedClients(clients: readonly Client[]): ReachedClients {
  const count = (kind: PortKind): number => clients.filter(({ calls }) => marginOf(calls[kind]) > 0).length;
  return { hostPorts: count("host"), containers: count("container") };
}
