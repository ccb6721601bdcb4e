/**
 * Holds the peers whose probes the reflector answers, by address, each with its rate limits and sessions. Several peers
 * may share an address, as in a development cluster; the source port or the key then tells them apart. Memory is
 * bounded by the number of peers.
 */
import { isDeepStrictEqual } from "node:util";
import { canonicalAddress } from "./udp-socket.js";
import type { KnownSender, ReflectorSettings } from "../probe-settings.js";
import { ReflectorSession } from "./reflector-session.js";
import { decodeScanProbeNumber } from "./scan-packet.js";
import type { SenderPacket } from "./stamp-packet.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";

/**
 * Packets from a peer's address may cause this many HMAC checks for each reply that its rate limit allows. That bounds
 * the CPU cost of forged packets.
 */
const HMAC_CHECKS_PER_REPLY = 20;

/** A session that has been idle this long is over, because its sender has started a new one. */
const SESSION_IDLE_TIMEOUT_NS = 10_000_000_000n;

/**
 * A peer sends at most 30 scan probes per second, including a scan that a user has asked for. The small
 * burst keeps this node from answering all at once the probes that have piled up during its stall, which could
 * exceed the burst of a firewall's rate limit.
 */
const SCAN_REPLIES = { perS: 40, burst: 4 };
/** The reflector answers at once this many of the regular probes that have piled up during a stall. */
const MAX_REPLIES_AT_ONCE = 3;
/** The replay check tolerates scan probes that are reordered by up to this many. */
const SCAN_REPLAY_WINDOW = 256;

export class SenderEntry {
  readonly replyRateLimit: TokenBucket;
  readonly scanReplyRateLimit: TokenBucket;
  /**
   * How many of the peer's packets a rate limit has dropped. Scan replies carry the count, so that the peer does not
   * take the drops for loss.
   */
  rateDrops = 0;
  /** The timestamp of the newest accepted scan probe, indexed by probe number modulo the array's length. */
  readonly #scanTimestamps = new BigUint64Array(SCAN_REPLAY_WINDOW);
  /**
   * All source ports without a verified packet share this budget of HMAC checks, because anyone can spoof the peer's
   * address.
   */
  readonly #unverifiedHmacBudget: TokenBucket;
  /**
   * Each source port with a verified packet has its own budget of HMAC checks, since a forger would have to guess the
   * port. The map is in LRU order.
   */
  readonly #hmacBudgetByVerifiedPort = new Map<number, TokenBucket>();
  /** Keyed by source port and session identifier, in LRU order. */
  private readonly sessions = new Map<number, ReflectorSession>();

  constructor(
    readonly sender: KnownSender,
    private readonly settings: ReflectorSettings,
  ) {
    this.replyRateLimit = this.#newBucket(1);
    this.scanReplyRateLimit = new TokenBucket(SCAN_REPLIES.perS, SCAN_REPLIES.burst);
    this.#unverifiedHmacBudget = this.#newBucket(HMAC_CHECKS_PER_REPLY);
  }

  /** When the peer's last probe was answered, on the monotonic clock. */
  answeredNs = 0n;
  /** The number of probes in a row that have arrived right after the previous one. */
  #backlog = 0;

  /**
   * Records that a regular probe is answered, and returns how long its reply must wait. Only the replies to a backlog
   * wait. They are not dropped, because they tell the peer that this node has stalled and the network lost nothing.
   */
  scheduleReply(receivedNs: bigint): number {
    const spacingMs = 1_000 / (2 * this.settings.answersPerSecond);
    const isBacklog = Number(receivedNs - this.answeredNs) / 1e6 < spacingMs / 2;
    this.#backlog = isBacklog ? this.#backlog + 1 : 0;
    this.answeredNs = receivedNs;
    return Math.max(0, this.#backlog + 1 - MAX_REPLIES_AT_ONCE) * spacingMs;
  }

  isVerified(sourcePort: number): boolean {
    return this.#hmacBudgetByVerifiedPort.has(sourcePort);
  }

  /** Takes one HMAC check from the source port's budget, and returns false if none is left. */
  tryTakeHmacCheck(sourcePort: number, monoMs: number): boolean {
    return (this.#hmacBudgetByVerifiedPort.get(sourcePort) ?? this.#unverifiedHmacBudget).tryTake(monoMs);
  }

  /** Records that a packet from this source port had a valid HMAC, which gives the port its own budget. */
  markVerified(sourcePort: number): void {
    this.#touchLru(this.#hmacBudgetByVerifiedPort, sourcePort, () => this.#newBucket(HMAC_CHECKS_PER_REPLY));
  }

  #newBucket(perAnswer: number): TokenBucket {
    const { answersPerSecond, burst } = this.settings;
    return new TokenBucket(answersPerSecond * perAnswer, burst * perAnswer);
  }

  session(sourcePort: number, ssid: number): ReflectorSession {
    return this.#touchLru(this.sessions, sourcePort * 2 ** 16 + ssid, () => {
      // A peer whose clock was set back begins a new session.
      this.#scanTimestamps.fill(0n);
      return new ReflectorSession(ssid);
    });
  }

  /** Returns false if the scan probe is a replay. Otherwise it remembers the probe and returns true. */
  acceptScan({ sequence, timestamp }: SenderPacket): boolean {
    const slot = decodeScanProbeNumber(sequence) % SCAN_REPLAY_WINDOW;
    if (timestamp <= (this.#scanTimestamps[slot] ?? 0n)) return false;
    this.#scanTimestamps[slot] = timestamp;
    return true;
  }

  /**
   * Returns the entry, creating it if needed, and marks it as most recently used. It evicts the oldest entry if there
   * are too many.
   */
  #touchLru<T>(entries: Map<number, T>, key: number, make: () => T): T {
    const known = entries.get(key);
    if (known !== undefined && entries.size === 1) return known;
    const entry = known ?? make();
    entries.delete(key);
    entries.set(key, entry);
    for (const oldest of entries.keys()) if (entries.size > this.settings.sessionsPerPeer) entries.delete(oldest);
    return entry;
  }

  /**
   * Returns the longest active session, so that a few on-demand probes do not replace the peer's link. If none is
   * active, it returns the one used last.
   */
  currentSession(monotonicNs: bigint): ReflectorSession | undefined {
    const sessions = [...this.sessions.values()];
    const inUse = sessions.filter(({ answeredNs }) => monotonicNs - answeredNs < SESSION_IDLE_TIMEOUT_NS);
    return inUse.sort((a, b) => a.counters.answered - b.counters.answered).at(-1) ?? sessions.at(-1);
  }

  get sessionCount(): number {
    return this.sessions.size;
  }
}

export class KnownSenders {
  private byAddress = new Map<string, SenderEntry[]>();

  constructor(private readonly settings: ReflectorSettings) {}

  /** Replaces the list of senders. Unchanged senders keep their sessions. */
  replace(senders: readonly KnownSender[]): void {
    const before = new Map(this.entries().map((entry) => [entry.sender.id, entry]));
    this.byAddress = new Map();
    for (const sender of senders) {
      const address = canonicalAddress(sender.address);
      if (address === undefined) continue;
      const known = before.get(sender.id);
      const isSame = known !== undefined && isDeepStrictEqual(known.sender, sender);
      const entry = isSame ? known : new SenderEntry(sender, this.settings);
      this.byAddress.set(address, [...(this.byAddress.get(address) ?? []), entry]);
    }
  }

  /** Returns the senders with this address. A sender that has been verified on this source port comes first. */
  findByAddress(address: string, port: number): SenderEntry[] {
    const entries = this.byAddress.get(address) ?? [];
    return entries.length < 2
      ? entries
      : entries.toSorted((a, b) => Number(b.isVerified(port)) - Number(a.isVerified(port)));
  }

  entries(): SenderEntry[] {
    return [...this.byAddress.values()].flat();
  }
}
