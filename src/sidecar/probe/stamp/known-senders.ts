/**
 * The peers whose probes the reflector answers, by address, each with its budget and its sessions.
 * Several peers may share an address (a development cluster); the source port or the key then tells
 * them apart. All memory is bounded by the number of peers that the owner lists.
 */
import { isDeepStrictEqual } from "node:util";
import { canonicalAddress } from "./udp-socket.js";
import type { KnownSender, ReflectorSettings } from "../probe-settings.js";
import { ReflectorSession } from "./reflector-session.js";
import { scanNumberOf } from "./scan-packet.js";
import type { SenderPacket } from "./stamp-packet.js";
import { TokenBucket } from "../../../runtime/token-bucket.js";

/** Packets under a keyed peer's address, relative to its answers: bounds the HMACs computed. */
const CHECKS_PER_ANSWER = 20;

/** A session that was not used for so long is over: its sender started anew. */
const IN_USE_NS = 10_000_000_000n;

/** A peer sends at most 200 probes of rounds in a second, and a few large ones. */
const SCAN_REPLIES_PER_S = 250;
/** The probes of a scan can overtake each other by so many. */
const SCAN_REPLAY_SLOTS = 256;

export class SenderEntry {
  readonly answers: TokenBucket;
  readonly scanReplies = new TokenBucket(SCAN_REPLIES_PER_S, SCAN_REPLIES_PER_S);
  /** How many of its packets were dropped for their rate. Scans tell the peer, so that it does not count them as loss. */
  rateDrops = 0;
  /** By a scan probe's number modulo the length: the timestamp of the newest one that got a reply. */
  readonly #scanTimestamps = new BigUint64Array(SCAN_REPLAY_SLOTS);
  /** Of all source ports from which nothing verified yet: anybody can send under the peer's address. */
  readonly #unproved: TokenBucket;
  /** By source port from which a packet verified, the least recently used first: strangers would have to guess it. */
  readonly #proved = new Map<number, TokenBucket>();
  /** By source port and session identifier, the least recently used first. */
  private readonly sessions = new Map<number, ReflectorSession>();

  constructor(
    readonly sender: KnownSender,
    private readonly settings: ReflectorSettings,
  ) {
    this.answers = this.#budget(1);
    this.#unproved = this.#budget(CHECKS_PER_ANSWER);
  }

  /** When its last probe was answered, on the monotonic clock. */
  answeredNs = 0n;

  isProved(sourcePort: number): boolean {
    return this.#proved.has(sourcePort);
  }

  /** Whether one more packet from there may be looked at. */
  mayCheck(sourcePort: number, monoMs: number): boolean {
    return (this.#proved.get(sourcePort) ?? this.#unproved).tryTake(monoMs);
  }

  /** A packet from there verified. */
  prove(sourcePort: number): void {
    this.#use(this.#proved, sourcePort, () => this.#budget(CHECKS_PER_ANSWER));
  }

  #budget(perAnswer: number): TokenBucket {
    const { answersPerSecond, burst } = this.settings;
    return new TokenBucket(answersPerSecond * perAnswer, burst * perAnswer);
  }

  session(sourcePort: number, ssid: number): ReflectorSession {
    return this.#use(this.sessions, sourcePort * 2 ** 16 + ssid, () => {
      // A peer whose clock was set back begins a new session.
      this.#scanTimestamps.fill(0n);
      return new ReflectorSession(ssid);
    });
  }

  /** Whether a probe of a scan is new, and no replay. It is remembered. */
  acceptScan({ sequence, timestamp }: SenderPacket): boolean {
    const slot = scanNumberOf(sequence) % SCAN_REPLAY_SLOTS;
    if (timestamp <= (this.#scanTimestamps[slot] ?? 0n)) return false;
    this.#scanTimestamps[slot] = timestamp;
    return true;
  }

  /** Makes the entry the most recently used one, and forgets the least recently used one if there are too many. */
  #use<T>(entries: Map<number, T>, key: number, make: () => T): T {
    const known = entries.get(key);
    if (known !== undefined && entries.size === 1) return known;
    const entry = known ?? make();
    entries.delete(key);
    entries.set(key, entry);
    for (const oldest of entries.keys()) if (entries.size > this.settings.sessionsPerPeer) entries.delete(oldest);
    return entry;
  }

  /**
   * The longest of those in use, so that a few probes on request do not replace the peer's link; else the one used
   * last.
   */
  currentSession(monotonicNs: bigint): ReflectorSession | undefined {
    const sessions = [...this.sessions.values()];
    const inUse = sessions.filter(({ answeredNs }) => monotonicNs - answeredNs < IN_USE_NS);
    return inUse.sort((a, b) => a.counters.answered - b.counters.answered).at(-1) ?? sessions.at(-1);
  }

  get sessionCount(): number {
    return this.sessions.size;
  }
}

export class KnownSenders {
  private byAddress = new Map<string, SenderEntry[]>();

  constructor(private readonly settings: ReflectorSettings) {}

  /** Entries of senders that did not change keep their sessions. */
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

  /** Those that may have sent from there; first the one that did before. */
  at(address: string, port: number): SenderEntry[] {
    const entries = this.byAddress.get(address) ?? [];
    return entries.length < 2
      ? entries
      : entries.toSorted((a, b) => Number(b.isProved(port)) - Number(a.isProved(port)));
  }

  entries(): SenderEntry[] {
    return [...this.byAddress.values()].flat();
  }
}
