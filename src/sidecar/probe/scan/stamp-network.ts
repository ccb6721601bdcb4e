/**
 * Sends the probes of scans, and matches their replies. They are authenticated STAMP packets without a session
 * identifier, so the peer reflects them without a session (stamp/scan-packet.ts). Round trips are not timed.
 */
import { connect } from "node:net";
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import type { ProbeEndpoint, ProbeSettings } from "../probe-settings.js";
import { openSourceSocket } from "../stamp/source-socket.js";
import { ntpFromUnixNs } from "../stamp/ntp-time.js";
import {
  decodeDropCount,
  isScanPacket,
  SCAN_NUMBER_MODULUS,
  decodeScanProbeNumber,
  encodeScanSequence,
} from "../stamp/scan-packet.js";
import { CLOCK_ERROR_ESTIMATE, decodeReflectorPacket, encodeSenderPacket } from "../stamp/stamp-packet.js";
import { AUTHENTICATED } from "../stamp/stamp-layout.js";
import { type AddressFamily, familyOf, type UdpSocket } from "../stamp/udp-socket.js";
import {
  type PendingProbeBatch,
  type Handshake,
  SCAN_FLOW_COUNT,
  type ScanNetwork,
  type ScanProbe,
  type ScanTarget,
  STEADY_FLOW,
} from "./scan-network.js";

export interface StampNetworkDeps {
  settings: Pick<ProbeSettings, "source" | "sourcePorts" | "timeoutMs">;
  clock: Clock;
  /** Returns the socket of the regular probes. The caller must pass the scan replies that arrive on it to `receive`. */
  steadySocket(family: AddressFamily): UdpSocket | undefined;
  signal: AbortSignal;
}

interface PendingProbe {
  target: ScanTarget;
  timestamp: bigint;
  /** `dropped` is the peer's count of the probes that its own rate limit has dropped. */
  onReply(dropped: number | undefined): void;
}

/** The combined size of the IP and UDP headers. */
const HEADER_BYTES: Record<AddressFamily, number> = { ipv4: 28, ipv6: 48 };
/** The timeout allows for one retransmitted SYN, which the kernel sends after a second. */
const HANDSHAKE_TIMEOUT_MS = 1_500;
/** This extra wait after a timeout lets the event loop read its sockets, because after a stall it runs timers first. */
const SOCKET_READ_GRACE_MS = 2;
const BLOCKED_CONNECT_ERROR_CODES: ReadonlySet<string | undefined> = new Set([
  "EHOSTUNREACH",
  "ENETUNREACH",
  "ETIMEDOUT",
]);

export class StampNetwork implements ScanNetwork {
  /** The number of scan probes sent so far, and their bytes including IP headers. */
  readonly sent = { probes: 0, bytes: 0 };
  readonly #flowSockets = new Map<AddressFamily, { users: number; opening: Promise<void>; sockets: UdpSocket[] }>();
  readonly #pending = new Map<number, PendingProbe>();
  /**
   * The map has, by HMAC key, each peer's last count of probes that its rate limit dropped. If the count changes during
   * a batch of probes, their result is discarded.
   */
  readonly #peerDropCounts = new WeakMap<Uint8Array, number>();
  #lastProbeNumber = 0;
  #pausedUntilMs = 0;

  constructor(private readonly deps: StampNetworkDeps) {}

  /**
   * Sends no scan probes for this time and discards the results of pending ones, because a bandwidth test saturates the
   * link.
   */
  pause(forMs: number): void {
    this.#pausedUntilMs = this.deps.clock.monoMs() + forMs;
  }

  async withFlows<T>(target: ScanTarget, scan: () => Promise<T>): Promise<T> {
    const family = familyOf(target.address) ?? "ipv4";
    const sockets: UdpSocket[] = [];
    const flows = this.#flowSockets.get(family) ?? {
      users: 0,
      sockets,
      opening: this.#openFlowSockets(family, sockets),
    };
    this.#flowSockets.set(family, flows);
    flows.users += 1;
    try {
      await flows.opening;
      return await scan();
    } finally {
      if ((flows.users -= 1) === 0) {
        this.#flowSockets.delete(family);
        await Promise.all(flows.sockets.map((socket) => socket.close()));
      }
    }
  }

  exchange(target: ScanTarget, probes: readonly ScanProbe[], askRounds = 0): PendingProbeBatch {
    const { clock, settings, signal } = this.deps;
    const startMs = clock.monoMs();
    if (signal.aborted || startMs < this.#pausedUntilMs)
      return { started: Promise.resolve(), replies: Promise.resolve(undefined) };
    const replies = probes.map(() => false);
    const complete = childController(signal);
    let isValid = true;
    let onStarted = (): void => {};
    const started = new Promise<void>((resolve) => (onStarted = resolve));
    const numbers = probes.map((probe, at) =>
      this.#send(target, probe, askRounds, (dropped) => {
        isValid &&= dropped !== undefined && dropped === (this.#peerDropCounts.get(target.key) ?? dropped);
        if (dropped !== undefined) this.#peerDropCounts.set(target.key, dropped);
        replies[at] = true;
        onStarted();
        if (!replies.includes(false)) complete.abort();
      }),
    );
    const awaitReplies = async (): Promise<boolean[] | undefined> => {
      await clock.sleep(settings.timeoutMs, complete.signal);
      await clock.sleep(SOCKET_READ_GRACE_MS, complete.signal);
      complete.abort();
      for (const number of numbers) this.#pending.delete(number);
      onStarted();
      return isValid && !signal.aborted && startMs >= this.#pausedUntilMs ? replies : undefined;
    };
    return { started, replies: awaitReplies() };
  }

  /** Returns whether the datagram was the reply to a probe of a scan. */
  receive(bytes: Uint8Array): boolean {
    if (!isScanPacket(bytes)) return false;
    const view = new DataView(bytes.buffer, bytes.byteOffset);
    const number = decodeScanProbeNumber(view.getUint32(AUTHENTICATED.reflector.senderSequence));
    const pending = this.#pending.get(number);
    const decoded = pending && decodeReflectorPacket(bytes, pending.target.key);
    if (decoded?.ok !== true || decoded.packet.senderTimestamp !== pending?.timestamp) return false;
    this.#pending.delete(number);
    pending.onReply(decodeDropCount(decoded.packet.sequence));
    return true;
  }

  async handshake({ address, port }: ProbeEndpoint): Promise<Handshake> {
    const { clock, signal } = this.deps;
    if (signal.aborted) return "unknown";
    const settled = childController(signal);
    let result: Handshake = "blocked";
    const settle = (found: Handshake): void => {
      if (!settled.signal.aborted) result = found;
      settled.abort();
    };
    const socket = connect({ host: address, port }, () => settle("connected"));
    socket.on("error", ({ code }: NodeJS.ErrnoException) =>
      settle(code === "ECONNREFUSED" ? "refused" : BLOCKED_CONNECT_ERROR_CODES.has(code) ? "blocked" : "unknown"),
    );
    await clock.sleep(HANDSHAKE_TIMEOUT_MS, settled.signal);
    await clock.sleep(SOCKET_READ_GRACE_MS, settled.signal);
    settled.abort();
    socket.destroy();
    return signal.aborted ? "unknown" : result;
  }

  async #openFlowSockets(family: AddressFamily, sockets: UdpSocket[]): Promise<void> {
    while (sockets.length < SCAN_FLOW_COUNT)
      sockets.push(await openSourceSocket(this.deps.settings, family, (bytes) => void this.receive(bytes)));
  }

  /** Sends one probe, and returns the number by which its reply is matched. */
  #send(
    target: ScanTarget,
    { flow, bytes = 0 }: ScanProbe,
    askRounds: number,
    onReply: PendingProbe["onReply"],
  ): number {
    const family = familyOf(target.address) ?? "ipv4";
    const number = (this.#lastProbeNumber = (this.#lastProbeNumber + 1) % SCAN_NUMBER_MODULUS);
    const timestamp = ntpFromUnixNs(BigInt(this.deps.clock.nowMs()) * 1_000_000n);
    const head = { sequence: encodeScanSequence(number, askRounds), timestamp, error: CLOCK_ERROR_ESTIMATE, ssid: 0 };
    const packet = encodeSenderPacket(head, target.key, bytes - HEADER_BYTES[family]);
    const socket =
      flow === STEADY_FLOW ? this.deps.steadySocket(family) : this.#flowSockets.get(family)?.sockets[flow - 1];
    this.#pending.set(number, { target, timestamp, onReply });
    socket?.send(packet, target);
    this.sent.probes += 1;
    this.sent.bytes += packet.length + HEADER_BYTES[family];
    return number;
  }
}
