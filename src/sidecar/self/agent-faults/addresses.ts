/** Tells whether the address that a Consul agent or a Nomad server advertises is wrong. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import type { AgentSelf, Member, ServiceInstance } from "../../../agents/consul/api.js";
import { isLoopback } from "../../../runtime/loopback.js";
import { type TcpTestOptions, testTcpPort } from "../tcp-test.js";

/** Returns true if packets to this address stay on this host. Loopback, which local clusters use, does not count. */
export async function staysOnThisHost(address: string): Promise<boolean> {
  return !isLoopback(address) && (await sourceAddressTowards(address)) === address;
}

/** Returns true if the agent's packets to the servers leave from another address than the one that it advertises. */
export async function sendsFromOtherAddress(agent: AgentSelf, members: readonly Member[]): Promise<boolean> {
  const peers = members.filter(({ name, status }) => name !== agent.nodeName && status === "alive");
  const peer = peers.find(({ serverId }) => serverId !== undefined) ?? peers[0];
  const source = agent.bindAddress ?? (peer && (await sourceAddressTowards(peer.address)));
  return source !== undefined && source !== agent.address;
}

/**
 * Returns the node whose Nomad server answers at the node's address, although its advertised one fails. `registered` has
 * the catalog's service "nomad". ACLs can hide it, so if no server is reached, the nodes of Consul's servers are tried.
 */
export async function findNomadAdvertiser(
  { address, port }: { address: string; port: number },
  known: { members: readonly Member[]; registered: readonly ServiceInstance[]; isCutOff: boolean },
  options: TcpTestOptions,
): Promise<string | undefined> {
  const { members, registered, isCutOff } = known;
  if (members.some((member) => member.address === address)) return undefined;
  const listed = members.filter(({ name }) => registered.some((one) => one.node === name && one.address === address));
  for (const member of listed.length > 0 || !isCutOff ? listed : members.filter(({ serverId }) => serverId))
    if ((await testTcpPort({ address: member.address, port }, options)).result === "connected") return member.name;
  return undefined;
}

/** Returns undefined if there is no route. Connecting a UDP socket chooses a route, and sends nothing. */
async function sourceAddressTowards(address: string): Promise<string | undefined> {
  const socket = createSocket(address.includes(":") ? "udp6" : "udp4");
  try {
    socket.connect(1, address);
    await once(socket, "connect");
    return socket.address().address;
  } catch {
    return undefined;
  } finally {
    socket.close();
  }
}
