/**
 * Sends the probes of scans, and matches their replies. They are authenticated STAMP packets without a session
 * identifier, so the peer reflects them without a session (stamp/scan-packet.ts). Round trips are not timed.
 */
import { type Clock, onTimeout } from "../../../runtime/clock.js";
import { type TcpResult, testTcpPort } from "../../self/tcp-test.js";
import type { ProbeEndpoint, ProbeSettings } from "../probe-settings.js";
import { ntpFromUnixNs, timestampDifferenceNs } from "../stamp/ntp-time.js";
import {
  decodeDropCount,
  isScanPacket,
  SCAN_NUMBER_MODULUS,
  decodeScanProbeNumber,
  encodeScanSequence,
} from "../stamp/scan-packet.js";
import { CLOCK_ERROR_ESTIMATE, decodeReflectorPacket, encodeSenderPacket } from "../stamp/stamp-packet.js";
import { AUTHENTICATED } from "../stamp/stamp-layout.js";
import { type AddressFamily, familyOf, type OnRefusal, type UdpSocket, openSourceSocket } from "../stamp/udp-socket.js";
import { MIN_PEER_STALL_NS } from "./peer-stalls.js";
import type { ScanFlow, ScanNetwork, ScanProbe, ScanTarget } from "./scan-network.js";

export interface StampNetworkDeps {
  settings: Pick<ProbeSettings, "source" | "sourcePorts" | "timeoutMs">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Returns the socket of the regular probes. The caller must pass the scan replies that arrive on it to `receive`. */
  regularSocket(target: ScanTarget): UdpSocket | undefined;
  replaceRegularPort(target: ScanTarget): Promise<void>;
  onRefusal?: OnRefusal;
}

interface SentProbe extends Pick<ScanProbe, "onStall"> {
  target: ScanTarget;
  timestamp: bigint;
}

interface PendingProbe extends SentProbe {
  settle(isAnswered: boolean | undefined): void;
}

/** Each target gets one flow from a socket, so that all links of a node together need few sockets. */
interface SharedSocket {
  opening: Promise<UdpSocket>;
  /** Absent until the socket is open. */
  port?: number;
  targetIds: Set<string>;
  /** The socket is closed when it has no users: open flows, probes under way, and its place as the newest socket. */
  users: number;
}

/** The combined size of the IP and UDP headers. */
const HEADER_BYTES: Record<AddressFamily, number> = { ipv4: 28, ipv6: 48 };
/** A late reply is recognised if its probe is among this many that have timed out last. */
const MAX_OVERDUE_PROBES = 128;

export class StampNetwork implements ScanNetwork {
  /** The number of scan probes sent so far, and their bytes including IP headers. */
  readonly sent = { probes: 0, bytes: 0 };
  readonly #newestSockets = new Map<AddressFamily, SharedSocket>();
  readonly #flows = new Map<ScanFlow, { shared: SharedSocket; socket: UdpSocket }>();
  readonly #pending = new Map<number, PendingProbe>();
  readonly #overdue = new Map<number, SentProbe>();
  readonly #handshakes = new Set<AbortController>();
  /**
   * By HMAC key, each peer's last count of the probes that its own rate limit dropped. A probe is not lost if the count
   * changes while it is under way.
   */
  readonly #peerDropCounts = new WeakMap<Uint8Array, number>();
  /** A field, because a closure in `#openSocket` would make each socket keep the one before it in memory. */
  readonly #onReply = (bytes: Uint8Array): void => void this.receive(bytes);
  #lastProbeNumber = 0;
  #pausedUntilMs = 0;
  #isClosed = false;

  constructor(private readonly deps: StampNetworkDeps) {}

  /**
   * Sends no scan probes for this time and discards the results of pending ones, because a bandwidth test saturates the
   * link.
   */
  pause(forMs: number): void {
    this.#pausedUntilMs = this.deps.clock.monoMs() + forMs;
    for (const probe of this.#pending.values()) probe.settle(undefined);
  }

  /** Ends all probes and handshakes without a result, and closes all flows. */
  close(): void {
    this.#isClosed = true;
    this.pause(Infinity);
    for (const test of this.#handshakes) test.abort();
    for (const flow of this.#flows.keys()) flow.close();
    for (const shared of this.#newestSockets.values()) release(shared);
    this.#newestSockets.clear();
  }

  async openFlow(target: ScanTarget): Promise<ScanFlow> {
    if (this.#isClosed) return { close: () => {} };
    const family = familyOf(target.address) ?? "ipv4";
    const newest = this.#newestSockets.get(family);
    const shared = newest === undefined || newest.targetIds.has(target.id) ? this.#openSocket(family) : newest;
    shared.targetIds.add(target.id);
    shared.users += 1;
    const socket = await shared.opening;
    shared.port ??= socket.endpoint.port;
    const flow: ScanFlow = {
      port: shared.port,
      close: () => {
        if (this.#flows.delete(flow)) release(shared);
      },
    };
    this.#flows.set(flow, { shared, socket });
    if (this.#isClosed) flow.close();
    return flow;
  }

  probe(target: ScanTarget, { flow, bytes = 0, askRounds = 0, onStall }: ScanProbe): Promise<boolean | undefined> {
    const { clock, settings } = this.deps;
    const { shared, socket } = flow ? { ...this.#flows.get(flow) } : { socket: this.deps.regularSocket(target) };
    if (socket === undefined || clock.monoMs() < this.#pausedUntilMs) return Promise.resolve(undefined);
    const headerBytes = HEADER_BYTES[familyOf(target.address) ?? "ipv4"];
    const number = (this.#lastProbeNumber = (this.#lastProbeNumber + 1) % SCAN_NUMBER_MODULUS);
    const timestamp = ntpFromUnixNs(BigInt(clock.nowMs()) * 1_000_000n);
    const head = { sequence: encodeScanSequence(number, askRounds), timestamp, error: CLOCK_ERROR_ESTIMATE, ssid: 0 };
    const packet = encodeSenderPacket(head, target.key, bytes - headerBytes);
    socket.send(packet, target, this.deps.onRefusal);
    this.sent.probes += 1;
    this.sent.bytes += packet.length + headerBytes;
    if (shared !== undefined) shared.users += 1;
    const dropsBefore = this.#peerDropCounts.get(target.key);
    return new Promise((resolve) => {
      const settle = (isAnswered: boolean | undefined): void => {
        cancelTimeout();
        this.#pending.delete(number);
        if (shared !== undefined) release(shared);
        resolve(isAnswered);
      };
      const cancelTimeout = onTimeout(settings.timeoutMs, () => {
        this.#overdue.set(number, { target, timestamp, onStall });
        for (const oldest of this.#overdue.keys().take(Math.max(0, this.#overdue.size - MAX_OVERDUE_PROBES)))
          this.#overdue.delete(oldest);
        const drops = this.#peerDropCounts.get(target.key);
        settle(drops === (dropsBefore ?? drops) ? false : undefined);
      });
      this.#pending.set(number, { target, timestamp, onStall, settle });
    });
  }

  /** Returns whether the datagram was the reply to a probe of a scan. */
  receive(bytes: Uint8Array): boolean {
    if (!isScanPacket(bytes)) return false;
    const view = new DataView(bytes.buffer, bytes.byteOffset);
    const number = decodeScanProbeNumber(view.getUint32(AUTHENTICATED.reflector.senderSequence));
    const pending = this.#pending.get(number);
    const probe = pending ?? this.#overdue.get(number);
    const decoded = probe && decodeReflectorPacket(bytes, probe.target.key);
    if (decoded?.ok !== true || decoded.packet.senderTimestamp !== probe?.timestamp) return false;
    const { sequence, timestamp, receiveTimestamp, error } = decoded.packet;
    this.#overdue.delete(number);
    if (timestampDifferenceNs(timestamp, receiveTimestamp, error) >= MIN_PEER_STALL_NS) probe.onStall?.();
    const drops = decodeDropCount(sequence);
    if (drops !== undefined) this.#peerDropCounts.set(probe.target.key, drops);
    pending?.settle(drops === undefined ? undefined : true);
    return true;
  }

  async handshake(to: ProbeEndpoint): Promise<TcpResult> {
    if (this.#isClosed) return "unknown";
    const test = new AbortController();
    this.#handshakes.add(test);
    const { result } = await testTcpPort(to, { signal: test.signal });
    this.#handshakes.delete(test);
    return result;
  }

  replaceRegularPort(target: ScanTarget): Promise<void> {
    return this.deps.replaceRegularPort(target);
  }

  /** Opens a socket as the newest of its family. The one before it closes later, so the two have different ports. */
  #openSocket(family: AddressFamily): SharedSocket {
    const before = this.#newestSockets.get(family);
    // A socket that has just been released closes in a microtask, and its port may be the only free one.
    const opening = Promise.resolve().then(() => openSourceSocket(this.deps.settings, family, this.#onReply));
    const shared: SharedSocket = { opening, targetIds: new Set(), users: 1 };
    this.#newestSockets.set(family, shared);
    void opening
      .catch(() => this.#newestSockets.get(family) === shared && this.#newestSockets.delete(family))
      .then(() => before && release(before));
    return shared;
  }
}

function release(shared: SharedSocket): void {
  shared.users -= 1;
  // The caller of `openFlow` has been told if the socket could not be opened.
  if (shared.users === 0) shared.opening.then((socket) => socket.close()).catch(() => {});
}
