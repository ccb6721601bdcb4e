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
import { Departures, TIMESPEC_BYTES, timespecNs } from "./departures.js";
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

/** The size of a msghdr, and the offsets of its msg_control and msg_controllen. */
const MSGHDR = { bytes: 56, controlAt: 32, controlBytesAt: 40 };
/** A timestamp's two control messages need half of this. */
const CONTROL_BYTES = 256;

/** A socket in open mode replies to any number of addresses. */
const MAX_CACHED_ADDRESSES = 256;

/** Memory for the C library. A call with its address costs a third of one with the buffer itself. */
interface Struct {
  view: DataView;
  address: bigint;
}

export class TwinSockets {
  readonly #timespec: Struct;
  readonly #control: Struct;
  readonly #message: Struct;
  readonly #socketAddresses = new Map<string, Struct>();
  readonly #clock = new KernelClock({
    monotonicNs: () => process.hrtime.bigint(),
    wallNs: () => {
      this.libc.clock_gettime(CLOCK_REALTIME, this.#timespec.address);
      return timespecNs(this.#timespec.view);
    },
  });
  readonly #departures: Departures;
  /** The descriptor to pass to Node's `bind`, which then owns it. */
  receiver = NO_SOCKET;
  #twin = NO_SOCKET;

  private constructor(private readonly libc: Libc) {
    this.#timespec = this.#allocate(TIMESPEC_BYTES);
    this.#control = this.#allocate(CONTROL_BYTES);
    this.#message = this.#allocate(MSGHDR.bytes);
    this.#message.view.setBigUint64(MSGHDR.controlAt, this.#control.address, true);
    this.#departures = new Departures({
      control: this.#control.view,
      readErrorQueue: () => this.#readErrorQueue(),
      toMonotonic: (wallNs) => this.#clock.toMonotonic(wallNs),
    });
  }

  /**
   * Returns undefined if this kernel cannot stamp packets in this way. Throws the system's error, as Node's `bind` does.
   * Call `lockPort` once Node.js has the receiver.
   */
  static open(libc: Libc, at: ProbeEndpoint, ttl: number): TwinSockets | undefined {
    const sockets = new TwinSockets(libc);
    let isUsable = false;
    try {
      const bound = sockets.#bind(at, ttl);
      isUsable = sockets.#doesReceiverGetPackets(bound) && sockets.#enableTimestamps();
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
    if (this.libc.ioctl(this.receiver, SIOCGSTAMPNS, this.#timespec.address) < 0) return "unknown";
    const atNs = this.#clock.toMonotonic(timespecNs(this.#timespec.view));
    // The kernel takes a moment to switch the timestamps on. For a packet without one, it returns the present time.
    return atNs !== "unknown" && atNs < readNs ? atNs : "unknown";
  }

  /** Returns when the packet entered the host's send queue. That is "unknown" if it was refused, or waits for ARP. */
  send(bytes: Uint8Array, to: ProbeEndpoint, onRefusal?: (code: string, to: ProbeEndpoint) => void): KernelTime {
    const calledNs = process.hrtime.bigint();
    if (!this.#sendTo(bytes, to)) {
      onRefusal?.(getSystemErrorName(-this.libc.errno()), to);
      return "unknown";
    }
    const leftNs = this.#departures.ofLatestSend(calledNs);
    if (leftNs !== "unknown") return leftNs;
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
  #bind(at: ProbeEndpoint, ttl: number): ProbeEndpoint {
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
    const { view: name } = this.#socketAddress(at);
    check(libc.bind(this.#twin, name, name.byteLength));
    check(libc.getsockname(this.#twin, name, Int32Array.of(name.byteLength)));
    for (const fd of both) this.#set(fd, SO_REUSEADDR, 1);
    check(libc.bind(this.receiver, name, name.byteLength));
    return { address: at.address, port: name.getUint16(2) };
  }

  /** If this returns false, `libc.errno()` says why the kernel refused the packet. */
  #sendTo(bytes: Uint8Array, to: ProbeEndpoint): boolean {
    const name = this.#socketAddress(to);
    return this.libc.sendto(this.#twin, bytes, BigInt(bytes.length), 0, name.address, name.view.byteLength) >= 0n;
  }

  /** Returns the size of the control messages, or 0 if the queue is empty. */
  #readErrorQueue(): number {
    const { view, address } = this.#message;
    view.setUint32(MSGHDR.controlBytesAt, CONTROL_BYTES, true);
    return this.libc.recvmsg(this.#twin, address, MSG_ERRQUEUE) < 0n ? 0 : view.getUint32(MSGHDR.controlBytesAt, true);
  }

  /** Linux does not document which socket gets a packet, so this sends an empty one to the port itself. */
  #doesReceiverGetPackets(own: ProbeEndpoint): boolean {
    while (this.#discardPacket(this.#twin));
    this.#sendTo(new Uint8Array(), own);
    this.#discardPacket(this.receiver);
    // A firewall may drop the packet, so only its arrival at the twin is a failure.
    return !this.#discardPacket(this.#twin);
  }

  #enableTimestamps(): boolean {
    const { libc } = this;
    this.#clock.synchronize();
    const hasArrivals =
      libc.ioctl(this.receiver, SIOCGSTAMPNS, this.#timespec.address) === 0 || libc.errno() === constants.errno.ENOENT;
    return hasArrivals && this.#set(this.#twin, SO_TIMESTAMPING, DEPARTURE_TIMESTAMPS);
  }

  #discardPacket(fd: number): boolean {
    return this.libc.recv(fd, null, 0n, 0) >= 0n;
  }

  #set(fd: number, [level, name]: SocketOption, value: number): boolean {
    return this.libc.setsockopt(fd, level, name, Int32Array.of(value), 4) === 0;
  }

  /** Returns a sockaddr_in or sockaddr_in6. The address must be numeric, and can have a zone, as in `fe80::1%eth0`. */
  #socketAddress({ address, port }: ProbeEndpoint): Struct {
    let name = this.#socketAddresses.get(address);
    // An interface that is created again gets a new index, so a zone is looked up each time.
    if (name === undefined || address.includes("%")) {
      const [host = "", zone] = address.split("%");
      const [family, bytes, hostAt] = host.includes(":") ? [AF_INET6, 28, 8n] : [AF_INET, 16, 4n];
      name = this.#allocate(bytes);
      name.view.setUint16(0, family, true);
      this.libc.inet_pton(family, host, name.address + hostAt);
      if (zone !== undefined) name.view.setUint32(24, this.libc.if_nametoindex(zone), true);
      if (this.#socketAddresses.size >= MAX_CACHED_ADDRESSES) this.#socketAddresses.clear();
      this.#socketAddresses.set(address, name);
    }
    name.view.setUint16(2, port);
    return name;
  }

  #allocate(bytes: number): Struct {
    const buffer = new ArrayBuffer(bytes);
    return { view: new DataView(buffer), address: this.libc.addressOf(buffer) };
  }
}
