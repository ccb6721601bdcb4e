/**
 * Finds the nodes that are down although no check of a sidecar says so: Consul's servers, clients that Consul has
 * forgotten, and targets' hosts. Sidecars, commands with --consul and the doctor all use these rules. Pure.
 */
import { hostPortText } from "../../base/text/figure-text.js";
import type { CatalogNode, Member, MemberStatus } from "../../agents/consul/api.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { DAY_MS } from "../../base/text/time-text.js";
import type { NodeFault } from "../../beacon/trust/node-view.js";
import type { Roster, RosterEntry } from "./roster.js";
import type { TargetHost } from "./target-hosts.js";

export interface Membership {
  /** The local agent's gossip members. The list is empty for another datacenter. */
  members: readonly Member[];
  catalog: readonly Pick<CatalogNode, "node" | "nodeId">[];
  /** The nodes that the catalog calls failed. They count only if the local agent does not know them. */
  failed?: readonly string[];
  /** There is none until a sidecar of release 0.7 has been the writer of the incidents. */
  roster: Roster | undefined;
  nowMs: number;
}

export interface MissingNode extends Pick<CatalogNode, "node" | "nodeId" | "address"> {
  fault: NodeFault;
}

interface Server {
  entry: RosterEntry;
  /** The status is undefined if the local agent has started since the server was last alive, and it is not in `failed`. */
  status: MemberStatus | undefined;
}

export interface Servers {
  live: Server[];
  absent: Server[];
  /** The absent servers that are missed: they are not retired, and no other has taken their place. */
  dead: Server[];
  /** The number of servers that the cluster should have. */
  voters: number;
}

export function missingNodesOf(membership: Membership): MissingNode[] {
  return [...deadServersOf(membership), ...missingClientsOf(membership).map((entry) => asMissingNode(entry))];
}

export function deadServersOf(membership: Membership): MissingNode[] {
  const { live, absent, dead } = serversOf(membership);
  // A failed server keeps its vote until autopilot or an operator removes it.
  const peers = live.length + absent.filter(({ status }) => status === "failed").length;
  const failureTolerance = live.length - quorumOf(peers);
  // A lost quorum is an outage of Consul. If Consul works all the same, it is this agent's gossip that is broken.
  return failureTolerance < 0 ? [] : dead.map(({ entry }) => asMissingNode(entry, failureTolerance));
}

/** The list is unsigned and can outlive its leader, so it cannot make a live or a retired member count as down. */
export function deadTargetHostsOf(
  hosts: readonly TargetHost[],
  catalog: readonly CatalogNode[],
  members: readonly Member[],
): MissingNode[] {
  return hosts.flatMap(({ node, nodeId, down }): MissingNode[] => {
    const entry = down && catalog.find((one) => one.node === node && one.nodeId === nodeId);
    if (!down || !entry || members.some(({ name, status }) => name === node && status !== "failed")) return [];
    const what = down.isOnlyAgent ? "agent-down" : "node-down";
    return [{ node, nodeId, address: entry.address, fault: { what, sinceMs: down.sinceMs } }];
  });
}

function asMissingNode(
  { node, nodeId, address, sinceMs, hasNotReturned }: RosterEntry,
  failureTolerance?: number,
): MissingNode {
  return {
    node,
    nodeId,
    address,
    fault: { what: "node-down", ...omitUndefined({ sinceMs, hasNotReturned, failureTolerance }) },
  };
}

export function serversOf({ members, catalog, failed = [], roster, nowMs }: Membership): Servers {
  const known = new Map<string, Server>();
  for (const entry of roster?.servers ?? [])
    known.set(entry.node, { entry, status: failed.includes(entry.node) ? "failed" : undefined });
  for (const member of members) {
    const { name: node, address, status } = member;
    if (!isVoter(member)) known.delete(node);
    else known.set(node, { entry: { ...known.get(node)?.entry, node, nodeId: member.serverId, address }, status });
  }
  const isLive = ({ entry, status }: Server): boolean => {
    // Gossip comes first, because a query of the catalog can hang on the very server that has died.
    if (status !== undefined && status !== "leaving") return status === "alive";
    return !entry.isRetired && catalog.some(({ node }) => node === entry.node);
  };
  const live = [...known.values()].filter(isLive);
  const absent = [...known.values()].filter((server) => !isLive(server));
  // If nothing gives the size, an even number of servers is one too few.
  const voters = roster?.voters ?? bootstrapExpectOf(members) ?? live.length + (live.length % 2 === 0 ? 1 : 0);
  const dead = live.length >= voters ? [] : absent.filter(({ entry }) => !entry.isRetired && isRecent(entry, nowMs));
  return { live, absent, dead, voters };
}

/** A client is back if the catalog has its name, or its ID under a new name. */
export function missingClientsOf({ catalog, roster, nowMs }: Membership): RosterEntry[] {
  if (roster === undefined || roster.missingClients.length === 0) return [];
  const listed = new Set(catalog.flatMap(({ node, nodeId }) => [node, nodeId]));
  return roster.missingClients.filter(
    (one) => isRecent(one, nowMs) && !listed.has(one.node) && !listed.has(one.nodeId),
  );
}

/** Returns the names of the failed servers if too few are left for a quorum, unless this node seems cut off itself. */
export function serversMissingFromQuorum(members: readonly Member[]): string[] {
  const withStatus = (wanted: MemberStatus) => members.filter(({ status }) => status === wanted);
  const [alive, failed] = [withStatus("alive"), withStatus("failed")];
  const [liveServers, failedServers] = [alive.filter(isVoter), failed.filter(isVoter)];
  if (liveServers.length >= quorumOf(liveServers.length + failedServers.length)) return [];
  const reachesNoOther = alive.length <= 1;
  const hasOnlyServers = alive.every(isVoter) && failed.every(isVoter);
  return reachesNoOther && !hasOnlyServers ? [] : failedServers.map(({ name }) => name).sort();
}

/** Returns the name of the server with this RPC address, or else the address. */
export function serverNameAt(rpcAddress: string, members: readonly Member[]): string {
  const isThere = ({ address, rpcPort, status }: Member) =>
    status === "alive" && rpcPort !== undefined && hostPortText(address, rpcPort) === rpcAddress;
  return members.find(isThere)?.name ?? rpcAddress;
}

/** Consul reads this setting only when the cluster is founded, so it can be out of date. */
export function bootstrapExpectOf(members: readonly Member[]): number | undefined {
  const values = members.flatMap(({ status, bootstrapExpect }) => (status === "alive" ? (bootstrapExpect ?? []) : []));
  return values.length === 0 ? undefined : Math.max(...values);
}

/** A missing node is named for a day, which is as long as gossip remembers a member that has left. */
export function isRecent({ noticedAtMs }: RosterEntry, nowMs: number): boolean {
  return noticedAtMs === undefined || nowMs - noticedAtMs < DAY_MS;
}

function isVoter(member: Member): member is Member & { serverId: string } {
  return member.serverId !== undefined && member.isNonVoter !== true;
}

function quorumOf(voters: number): number {
  return Math.floor(voters / 2) + 1;
}
