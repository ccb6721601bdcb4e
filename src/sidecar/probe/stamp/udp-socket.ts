/**
 * A UDP socket for probing. Sends go to the kernel in the same turn: Node resolves even a numeric
 * address through a later callback, which would sit inside the measured time, so look-up is replaced.
 */
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import type { ProbeEndpoint } from "../probe-settings.js";
import { isIP, SocketAddress } from "node:net";

/** Largest hop limit, as RFC 5357 (4.2.1) has it for test packets: the receiver can tell the distance. */
const PROBE_TTL = 255;

/** Linux doubles this. It then holds the rounds that eight scanning peers can have under way. */
const RECEIVE_BUFFER_BYTES = 212_992;

export interface UdpSocketOptions {
  /** Numeric; decides the family. */
  address: string;
  /** 0: the kernel chooses. */
  port: number;
  onMessage: (bytes: Uint8Array, from: ProbeEndpoint, receivedNs: bigint) => void;
}

export class UdpSocket {
  private constructor(private readonly socket: Socket) {}

  /** Rejects with the system's error (EADDRINUSE, EACCES, EADDRNOTAVAIL) when it cannot bind. */
  static async open({ address, port, onMessage }: UdpSocketOptions): Promise<UdpSocket> {
    const family = familyOf(address);
    if (family === undefined) throw new TypeError("a numeric address is needed");
    const socket = createSocket({
      type: family === "ipv4" ? "udp4" : "udp6",
      ipv6Only: family === "ipv6",
      lookup: (host, _options, done) => done(null, host, family === "ipv4" ? 4 : 6),
    });
    // Registered before binding, so that the first thing done for any packet is to read the clock.
    socket.on("message", (bytes, from) => onMessage(bytes, from, process.hrtime.bigint()));
    const listening = once(socket, "listening");
    socket.bind({ address, port, exclusive: true });
    await listening.catch((error: unknown) => {
      socket.close();
      throw error;
    });
    socket.on("error", () => {}); // the packet is lost, and the socket goes on
    socket.setTTL(PROBE_TTL);
    if (port !== 0) socket.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
    return new UdpSocket(socket);
  }

  get endpoint(): ProbeEndpoint {
    const { address, port } = this.socket.address();
    return { address, port };
  }

  /** A packet that the system refuses is lost. */
  send(bytes: Uint8Array, to: ProbeEndpoint): void {
    try {
      this.socket.send(bytes, to.port, to.address);
    } catch {
      // such as port 0
    }
  }

  close(): Promise<void> {
    return new Promise((resolve) => this.socket.close(resolve));
  }
}

export const ANY_ADDRESS: Record<AddressFamily, string> = { ipv4: "0.0.0.0", ipv6: "::" };

export type AddressFamily = "ipv4" | "ipv6";

/** Absent for anything that is not a numeric address: names are the owner's to resolve. */
export function familyOf(address: string): AddressFamily | undefined {
  const version = isIP(address);
  if (version === 0) return undefined;
  return version === 4 ? "ipv4" : "ipv6";
}

/** The kernel's spelling, to compare as text: `0:0::1` becomes `::1`. The zone of a link-local address stays. */
export function canonicalAddress(address: string): string | undefined {
  const family = familyOf(address);
  if (family === undefined) return undefined;
  const [bare = "", zone] = address.split("%");
  const canonical = new SocketAddress({ address: bare, family }).address;
  return zone === undefined ? canonical : `${canonical}%${zone}`;
}
