/**
 * Limits the connections to a port, in total and per client. At a limit, the longest-idle connection of one client is
 * closed to admit the new one: the same client at its own limit, otherwise the client with the most connections. The
 * new connection is refused only if all of that client's connections have a request in progress.
 */
import { isIPv6, type Socket } from "node:net";
import { isLoopback } from "../loopback.js";

export interface ConnectionLimits {
  total: number;
  perClient: number;
}

export const CONNECTION_LIMITS: ConnectionLimits = { total: 256, perClient: 64 };

interface Connection {
  socket: Socket;
  client: string;
  /** The connection is idle while this count is 0. */
  activeRequests: number;
}

export class Connections {
  /** Keyed by the remote `address:port`. The connection that has been idle longest comes first. */
  readonly #openByPeer = new Map<string, Connection>();
  readonly #countByClient = new Map<string, number>();

  constructor(private readonly limits: ConnectionLimits) {}

  /**
   * Tracks a new connection. Returns false, and resets the connection, if it exceeds a limit and no other can be
   * evicted.
   */
  admit(socket: Socket): boolean {
    const { remoteAddress, remotePort } = socket;
    socket.on("error", () => {}); // A reset by the client must not crash the process.
    if (
      remoteAddress === undefined ||
      remotePort === undefined ||
      !this.#evictIfAtLimit(clientLimitKey(remoteAddress))
    ) {
      socket.resetAndDestroy();
      return false;
    }
    const client = clientLimitKey(remoteAddress);
    const peer = `${remoteAddress}:${remotePort}`;
    this.#openByPeer.set(peer, { socket, client, activeRequests: 0 });
    this.#countByClient.set(client, this.#countOf(client) + 1);
    socket.once("close", () => this.#remove(peer, socket));
    return true;
  }

  /** Protects the connection from `peer` (`address:port`) against eviction until the returned function is called. */
  beginRequest(peer: string): () => void {
    const connection = this.#openByPeer.get(peer);
    if (connection === undefined) return () => {};
    connection.activeRequests += 1;
    return () => {
      connection.activeRequests -= 1;
      if (this.#openByPeer.get(peer) !== connection) return;
      this.#openByPeer.delete(peer);
      this.#openByPeer.set(peer, connection); // Inserting it again moves it to the end of the eviction order.
    };
  }

  destroy(peer: string): void {
    this.#openByPeer.get(peer)?.socket.destroy();
  }

  destroyAll(): void {
    for (const { socket } of this.#openByPeer.values()) socket.destroy();
  }

  #evictIfAtLimit(client: string): boolean {
    if (this.#countOf(client) >= this.limits.perClient) return this.#evictIdle(client);
    if (this.#openByPeer.size < this.limits.total) return true;
    const [busiestClient] = [...this.#countByClient].reduce((a, b) => (b[1] > a[1] ? b : a));
    return this.#evictIdle(busiestClient);
  }

  #evictIdle(client: string): boolean {
    for (const [peer, connection] of this.#openByPeer) {
      if (connection.client !== client || connection.activeRequests > 0) continue;
      this.#remove(peer, connection.socket);
      connection.socket.resetAndDestroy();
      return true;
    }
    return false;
  }

  #remove(peer: string, socket: Socket): void {
    const connection = this.#openByPeer.get(peer);
    if (connection?.socket !== socket) return;
    this.#openByPeer.delete(peer);
    const remaining = this.#countOf(connection.client) - 1;
    if (remaining === 0) this.#countByClient.delete(connection.client);
    else this.#countByClient.set(connection.client, remaining);
  }

  #countOf(client: string): number {
    return this.#countByClient.get(client) ?? 0;
  }
}

/**
 * Returns the key under which limits count an address. All of loopback is one key, and so is each IPv6 /64, because a
 * single client can use every address in such a range.
 */
export function clientLimitKey(address: string): string {
  if (isLoopback(address)) return "loopback";
  if (!isIPv6(address) || address.startsWith("::ffff:")) return address.replace(/^::ffff:/, "");
  const [head = "", tail = ""] = address.replace(/%.*$/, "").split("::", 2);
  const groups = head.split(":").filter((group) => group !== "");
  if (address.includes("::")) {
    const after = tail.split(":").filter((group) => group !== "").length;
    while (groups.length < Math.min(4, 8 - after)) groups.push("0");
    groups.push(...tail.split(":"));
  }
  return `${groups.slice(0, 4).join(":")}::/64`;
}
