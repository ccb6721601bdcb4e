/**
 * Wraps a UDP socket for probing, whose sends reach the kernel synchronously. Node resolves even a numeric address in a
 * later callback, which would add to the measured time, so the socket has its own `lookup`. With the C library, the
 * kernel also tells when each packet arrived and left (twin-sockets.ts).
 */
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import type { ProbeEndpoint, ProbeSettings } from "../probe-settings.js";
import { isIP, SocketAddress } from "node:net";
import type { KernelTime } from "./kernel-clock.js";
import type { Libc } from "./libc.js";
import { TwinSockets } from "./twin-sockets.js";

/** RFC 5357 (4.2.1) sends test packets with the largest hop limit, so that the receiver can count the hops. */
const PROBE_TTL = 255;

/** Linux doubles this size. The buffer then holds the scan probes that eight peers can have in flight at once. */
const RECEIVE_BUFFER_BYTES = 212_992;

export interface UdpSocketOptions {
  /** The numeric address to bind to, which determines the address family. */
  address: string;
  /** The port to bind to. With 0, the kernel chooses. */
  port: number;
  /** If this is absent, the socket has no timestamps from the kernel. */
  libc?: Libc | undefined;
  /** `readNs` is when this thread read the packet. `arrival` is undefined if the socket has no timestamps. */
  onMessage: (bytes: Uint8Array, from: ProbeEndpoint, readNs: bigint, arrival?: KernelTime) => void;
}

/** Gets the system's error code if the kernel refuses to send a packet. */
export type OnRefusal = (code: string, to: ProbeEndpoint) => void;

export class UdpSocket {
  private constructor(
    private readonly socket: Socket,
    private readonly twins: TwinSockets | undefined,
  ) {}

  /** Rejects with the system's error (EADDRINUSE, EACCES, EADDRNOTAVAIL) when it cannot bind. */
  static async open({ address, port, libc, onMessage }: UdpSocketOptions): Promise<UdpSocket> {
    const family = familyOf(address);
    if (family === undefined) throw new TypeError("a numeric address is needed");
    const twins = libc && TwinSockets.open(libc, { address, port }, PROBE_TTL);
    const socket = createSocket({
      type: family === "ipv4" ? "udp4" : "udp6",
      ipv6Only: family === "ipv6",
      lookup: (host, _options, done) => done(null, host, family === "ipv4" ? 4 : 6),
    });
    // The handler is registered before binding, and reads the clock before anything else is done with a packet.
    socket.on("message", (bytes, from) => {
      const readNs = process.hrtime.bigint();
      onMessage(bytes, from, readNs, twins?.arrival(readNs));
    });
    const listening = once(socket, "listening");
    socket.bind({ ...(twins ? { fd: twins.receiver } : { address, port }), exclusive: true });
    twins?.lockPort();
    await listening.catch((error: unknown) => {
      twins?.close();
      socket.close();
      throw error;
    });
    socket.on("error", () => {}); // A send error loses one packet, and the socket stays usable.
    socket.setTTL(PROBE_TTL);
    if (port !== 0) socket.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
    return new UdpSocket(socket, twins);
  }

  get endpoint(): ProbeEndpoint {
    const { address, port } = this.socket.address();
    return { address, port };
  }

  /** Returns the packet's departure, or undefined if the socket has no timestamps. A refused packet is lost. */
  send(bytes: Uint8Array, to: ProbeEndpoint, onRefusal?: OnRefusal): KernelTime | undefined {
    try {
      if (this.twins !== undefined) return this.twins.send(bytes, to, onRefusal);
      this.socket.send(bytes, to.port, to.address, (error: NodeJS.ErrnoException | null) => {
        if (error?.code !== undefined) onRefusal?.(error.code, to);
      });
    } catch {
      // Node throws for an invalid destination, such as port 0, and for a closed socket.
    }
    return undefined;
  }

  close(): Promise<void> {
    this.twins?.close();
    return new Promise((resolve) => this.socket.close(resolve));
  }
}

export const ANY_ADDRESS: Record<AddressFamily, string> = { ipv4: "0.0.0.0", ipv6: "::" };

export type AddressFamily = "ipv4" | "ipv6";

/** Returns undefined for anything that is not a numeric address. The caller must resolve names. */
export function familyOf(address: string): AddressFamily | undefined {
  const version = isIP(address);
  if (version === 0) return undefined;
  return version === 4 ? "ipv4" : "ipv6";
}

/**
 * Normalizes an address for comparison as text, so `0:0::1` becomes `::1`. The zone of a link-local address is kept.
 */
export function canonicalAddress(address: string): string | undefined {
  const family = familyOf(address);
  if (family === undefined) return undefined;
  const [bare = "", zone] = address.split("%");
  const canonical = new SocketAddress({ address: bare, family }).address;
  return zone === undefined ? canonical : `${canonical}%${zone}`;
}

/**
 * Opens a socket to send probes from: at a port that the kernel chooses, or at a free one of a fixed range. Rejects
 * with the system's error, which is EADDRINUSE if the whole range is taken.
 */
export async function openSourceSocket(
  { source, sourcePorts = { first: 0, last: 0 } }: Pick<ProbeSettings, "source" | "sourcePorts">,
  family: AddressFamily,
  onMessage: UdpSocketOptions["onMessage"],
  libc?: Libc,
): Promise<UdpSocket> {
  const address = source[family] ?? ANY_ADDRESS[family];
  const count = sourcePorts.last - sourcePorts.first + 1;
  const start = Math.floor(Math.random() * count);
  for (let tried = 1; ; tried += 1) {
    try {
      return await UdpSocket.open({ address, port: sourcePorts.first + ((start + tried) % count), libc, onMessage });
    } catch (error) {
      if (tried === count || (error as NodeJS.ErrnoException).code !== "EADDRINUSE") throw error;
    }
  }
}
