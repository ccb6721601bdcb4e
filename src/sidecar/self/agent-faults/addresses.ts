/** Tells whether the address that a Consul agent or a Nomad server advertises is wrong. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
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
 * Returns true if nothing listens on the gossip port of an agent on this host. Serf closes that port for good if it
 * loses a conflict about the node's name, as after a quick return with a new address, and the agent keeps running.
 */
export async function isGossipPortClosed(agent: AgentSelf): Promise<boolean> {
  const { gossipPort: port, bindAddress: address = agent.address } = agent;
  if (port === undefined || !(await staysOnThisHost(address))) return false;
  if ((await testTcpPort({ address, port })).result !== "refused") return false;
  // A firewall can refuse the connection too, so the kernel's table of sockets must agree.
  const read = (name: string): Promise<string> => readFile(`/proc/net/${name}`, "latin1").catch(() => "");
  const sockets = (await read("udp")) + (await read("udp6"));
  const bound = new RegExp(`^ *\\d+: \\w+:${port.toString(16).padStart(4, "0")} `, "im");
  return sockets !== "" && !bound.test(sockets);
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
