/** Compares advertised addresses with this host's routes. Connecting a UDP socket chooses a route, and sends nothing. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import type { AgentSelf, Member } from "../../../agents/consul/api.js";
import { isLoopback } from "../../../runtime/loopback.js";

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

/** Returns undefined if there is no route. */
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
