/**
 * Gets the kernel's timestamps of the UDP packets at one port (Linux's Documentation/networking/timestamping.rst).
 *
 * The timestamp of a departure arrives on the socket's error queue, and Node.js aborts if that happens to a socket that
 * it watches. The port therefore has two sockets: Node.js reads the receiver, and never sees its twin, which sends.
 *
 *   sendto ─▶ twin ─▶ firewall ─▶ ARP ─▶ TIMESTAMP ─▶ send queue ─▶ wire ─▶ TIMESTAMP ─▶ receiver ─▶ event loop
 */
import { closeSync, openSync } from "node:fs";
import { constants, devNull } from "node:os";
import { getSystemErrorName } from "node:util";
import type { ProbeEndpoint } from "../probe-settings.js";
import { KernelClock, type KernelTime } from "./kernel-clock.js";
import type { Libc } from "./libc.js";

const [AF_INET, AF_INET6] = [2, 10];
const [SOCK_DGRAM, SOCK_NONBLOCK, CLOEXEC] = [2, 0x800, 0x8_0000];
/** Every call fails harmlessly with this descriptor. */
const NO_SOCKET = -1;
const CLOCK_REALTIME = 0;
const MSG_ERRQUEUE = 0x2000;
/** This ioctl returns the timestamp of the packet that was read last. Its first call switches the timestamps on. */
const SIOCGSTAMPNS = 0x8907n;

type SocketOption = readonly [level: number, name: number];
const SO_REUSEADDR: SocketOption = [1, 2];
const SO_TIMESTAMPING: SocketOption = [1, 37];
const IP_TTL: SocketOption = [0, 2];
const IPV6_UNICAST_HOPS: SocketOption = [41, 16];
const IPV6_V6ONLY: SocketOption = [41, 26];
/** SOF_TIMESTAMPING_SOFTWARE, OPT_ID (number the sends), TX_SCHED (before the send queue) and OPT_TSONLY (no copy). */
const DEPARTURE_TIMESTAMPS = 0x10 | 0x80 | 0x100 | 0x800;

/** The indexes of msg_control and msg_controllen among the 64-bit words of a msghdr. */
const MSGHDR = { words: 7, control: 4, controlBytes: 5 };
/** A message of the error queue has two control messages: scm_timestamping, then sock_extended_err with ee_data. */
const CONTROL = { bytes: 128, timespecAt: 16, sendNumberAt: 92 };

export class TwinSockets {
  readonly #timespec = new DataView(new ArrayBuffer(16));
  readonly #control = new DataView(new ArrayBuffer(CONTROL.bytes));
  readonly #message = new BigUint64Array(new ArrayBuffer(8 * MSGHDR.words));
  readonly #clock = new KernelClock({
    monotonicNs: () => process.hrtime.bigint(),
    wallNs: () => {
      this.libc.clock_gettime(CLOCK_REALTIME, this.#timespec);
      return timespecNs(this.#timespec);
    },
  });
  /** The kernel gives the next send at least this number. A refused send may or may not use one up. */
  #nextSendNumber = 0;
  /** The descriptor to pass to Node's `bind`, which then owns it. */
  receiver = NO_SOCKET;
  #twin = NO_SOCKET;

  private constructor(private readonly libc: Libc) {}

  /**
   * Returns undefined if this kernel cannot stamp packets in this way. Throws the system's error, as Node's `bind` does.
   * Call `lockPort` once Node.js has the receiver.
   */
  static open(libc: Libc, at: ProbeEndpoint, ttl: number): TwinSockets | undefined {
    const sockets = new TwinSockets(libc);
    let isUsable = false;
    try {
      const name = sockets.#bind(at, ttl);
      isUsable = sockets.#doesReceiverGetPackets(name) && sockets.#enableTimestamps();
      return isUsable ? sockets : undefined;
    } finally {
      if (!isUsable) {
        sockets.close();
        libc.close(sockets.receiver);
      }
    }
  }

  /** Lets no further socket bind the port. */
  lockPort(): void {
    for (const fd of [this.#twin, this.receiver]) this.#set(fd, SO_REUSEADDR, 0);
  }

  /** Returns when the packet arrived that Node.js has just read, at the monotonic time `readNs`. */
  arrival(readNs: bigint): KernelTime {
    if (this.libc.ioctl(this.receiver, SIOCGSTAMPNS, this.#timespec) < 0) return "unknown";
    const atNs = this.#clock.toMonotonic(timespecNs(this.#timespec));
    // The kernel takes a moment to switch the timestamps on. For a packet without one, it returns the present time.
    return atNs !== "unknown" && atNs < readNs ? atNs : "unknown";
  }

  /** Returns when the packet entered the host's send queue. That is "unknown" if it was refused, or waits for ARP. */
  send(bytes: Uint8Array, to: ProbeEndpoint): KernelTime {
    const name = socketAddress(this.libc, to);
    if (this.libc.sendto(this.#twin, bytes, BigInt(bytes.length), 0, name, name.length) < 0n) return "unknown";
    const wallNs = this.#readDeparture();
    if (wallNs !== undefined) return this.#clock.toMonotonic(wallNs);
    // Broadcasts reach both sockets, and can fill the buffer that the error queue shares.
    while (this.#discardPacket(this.#twin));
    return "unknown";
  }

  /** Closes the twin. */
  close(): void {
    if (this.#twin !== NO_SOCKET) closeSync(this.#twin);
    this.#twin = NO_SOCKET;
  }

  /** Opens and binds both sockets, and returns their address. */
  #bind(at: ProbeEndpoint, ttl: number): Buffer {
    const { libc } = this;
    const isIpv6 = at.address.includes(":");
    const check = (result: number): number => {
      if (result >= 0) return result;
      const code = getSystemErrorName(-libc.errno());
      const message = `bind ${code} ${at.address}${at.port === 0 ? "" : `:${at.port}`}`;
      throw Object.assign(new Error(message), { code, syscall: "bind", ...at });
    };
    const [family, type] = [isIpv6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_NONBLOCK | CLOEXEC];
    this.receiver = check(libc.socket(family, type, 0));
    // When a worker ends, even by a crash, Node.js closes the files that it has opened. The twin takes the place of one.
    this.#twin = openSync(devNull, "r");
    const original = check(libc.socket(family, type, 0));
    libc.dup3(original, this.#twin, CLOEXEC);
    libc.close(original);
    const both = [this.#twin, this.receiver];
    if (isIpv6) for (const fd of both) this.#set(fd, IPV6_V6ONLY, 1);
    this.#set(this.#twin, isIpv6 ? IPV6_UNICAST_HOPS : IP_TTL, ttl);

    // The twin binds alone, so that a port in use is an error. The socket that binds last gets all packets.
    const name = socketAddress(libc, at);
    check(libc.bind(this.#twin, name, name.length));
    check(libc.getsockname(this.#twin, name, Int32Array.of(name.length)));
    for (const fd of both) this.#set(fd, SO_REUSEADDR, 1);
    check(libc.bind(this.receiver, name, name.length));
    return name;
  }

  /**
   * Empties the error queue, and returns the first timestamp of the latest send. Each further device, as below a bridge
   * or a tunnel, adds another. Earlier packets that have waited for ARP or in a queue can also have left some.
   */
  #readDeparture(): bigint | undefined {
    const earliest = this.#nextSendNumber++;
    let wallNs: bigint | undefined;
    for (;;) {
      this.#message[MSGHDR.controlBytes] = BigInt(CONTROL.bytes);
      if (this.libc.recvmsg(this.#twin, this.#message, MSG_ERRQUEUE) < 0n) return wallNs;
      // The kernel's number has 32 bits, and wraps around.
      const number = earliest + ((this.#control.getUint32(CONTROL.sendNumberAt, true) - earliest) | 0);
      if (number < (wallNs === undefined ? earliest : this.#nextSendNumber)) continue;
      wallNs = timespecNs(this.#control, CONTROL.timespecAt);
      this.#nextSendNumber = number + 1;
    }
  }

  /** Linux does not document which socket gets a packet, so this sends an empty one to the port itself. */
  #doesReceiverGetPackets(ownName: Buffer): boolean {
    while (this.#discardPacket(this.#twin));
    this.libc.sendto(this.#twin, null, 0n, 0, ownName, ownName.length);
    this.#discardPacket(this.receiver);
    // A firewall may drop the packet, so only its arrival at the twin is a failure.
    return !this.#discardPacket(this.#twin);
  }

  #enableTimestamps(): boolean {
    const { libc } = this;
    this.#message[MSGHDR.control] = libc.addressOf(this.#control.buffer);
    this.#clock.synchronize();
    const hasArrivals =
      libc.ioctl(this.receiver, SIOCGSTAMPNS, this.#timespec) === 0 || libc.errno() === constants.errno.ENOENT;
    return hasArrivals && this.#set(this.#twin, SO_TIMESTAMPING, DEPARTURE_TIMESTAMPS);
  }

  #discardPacket(fd: number): boolean {
    return this.libc.recv(fd, null, 0n, 0) >= 0n;
  }

  #set(fd: number, [level, name]: SocketOption, value: number): boolean {
    return this.libc.setsockopt(fd, level, name, Int32Array.of(value), 4) === 0;
  }
}

/** Returns a sockaddr_in or sockaddr_in6. The address must be numeric, and can have a zone, as in `fe80::1%eth0`. */
function socketAddress(libc: Libc, { address, port }: ProbeEndpoint): Buffer {
  const [host = "", zone] = address.split("%");
  const [family, bytes, hostAt] = host.includes(":") ? [AF_INET6, 28, 8] : [AF_INET, 16, 4];
  const name = Buffer.allocUnsafe(bytes).fill(0);
  name.writeUInt16LE(family, 0);
  name.writeUInt16BE(port, 2);
  libc.inet_pton(family, host, name.subarray(hostAt));
  if (zone !== undefined) name.writeUInt32LE(libc.if_nametoindex(zone), 24);
  return name;
}

function timespecNs(view: DataView, at = 0): bigint {
  return view.getBigInt64(at, true) * 1_000_000_000n + view.getBigInt64(at + 8, true);
}
