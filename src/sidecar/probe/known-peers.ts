/**
 * The nodes whose records this node has: it can probe them, and it answers their probes. In a small cluster these are
 * all others. In a large one they are those that it may probe and those that may probe it (choose-peers.ts,
 * beacon/quality/draw.ts), and for a while others that a user probes.
 *
 *   unknown ◀──record──▶ known ◀──drawn──▶ linked ──silent, and Consul reports it dead──▶ dead: still probed
 *                          ▲                  ▲                                               │
 *                          └──────────────────┴──── it answers, or Consul reports it alive ───┘
 */
import { isDrawn, OBSERVERS } from "../../beacon/quality/draw.js";
import { signedDistanceUs } from "../../beacon/quality/coordinate.js";
import type { NodeState, ProbeContact } from "../../beacon/records/record.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import type { PeerRecords } from "../watch/peer-records.js";
import { type Draw, relatives } from "./choose-peers.js";
import type { AgreedKeys } from "./probe-keys.js";
import type { Prober } from "./prober.js";

export interface ProbePeer {
  /** Lower-case hex of the whole ed25519 key. */
  key: string;
  name: string;
  contact: ProbeContact;
  /** Of the pair. Absent if the peer's probing key is not valid: it is neither probed nor answered. */
  keys?: AgreedKeys;
  /** Round trip by both coordinates; absent where there is none. */
  estimateUs?: number;
  /** Numbers that draw who observes it. */
  draws?: readonly string[];
  /** Its MTU. Absent if it takes no scans. */
  scanMtu?: number;
}

export interface KnownPeersDeps {
  prober: Pick<Prober, "report" | "reach">;
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive" | "list" | "read" | "retry" | "records" | "servers">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "nodeRef" | "newest" | "published">;
  /** The keys of this node and of the named one, which has this probing key. */
  agree: (node: string, publicKey: string) => AgreedKeys | undefined;
  /** How many peers to probe. */
  peers: number;
}

/**
 * Who is there is listed every 15 s, and in a large cluster less often: all lists together grow with the cluster, not
 * with its square.
 */
const LIST_MIN_MS = 15_000;
const LIST_PER_NODE_MS = 1_500;
/** Sooner if a stranger probes this node: it may have joined. */
const STRANGER_MIN_MS = 2_000;
const STRANGER_PER_NODE_MS = 50;
/** Peers are drawn again, a quarter of them, this often; the same on every machine whose clock is about right. */
const DRAW_MS = 1_800_000;
/** So many nodes more can be known for a while, since a user probes them or from them. */
const MOST_GUESTS = 8;
const GUEST_MS = 600_000;

export class KnownPeers {
  /** Keys of the peers that this node probes for its links. */
  linked: ReadonlySet<string> = new Set();
  /**
   * Keys of dead peers that were among those. They are still probed: a peer can answer again before Consul reports it
   * alive.
   */
  dead: ReadonlySet<string> = new Set();
  /** A silent peer is one to probe, not one to forget. */
  #byKey = new Map<string, ProbePeer>();
  /** Names of the nodes whose records it needs. */
  #related: readonly string[] = [];
  /** Names of others whose records it has for a while, and until when on the monotonic clock. */
  readonly #guests = new Map<string, number>();
  #listedAtMs = Number.NEGATIVE_INFINITY;
  #strangers = 0;

  constructor(private readonly deps: KnownPeersDeps) {}

  all(): ProbePeer[] {
    return [...this.#byKey.values()];
  }

  /** By its whole key in hex. */
  get(key: string): ProbePeer | undefined {
    return this.#byKey.get(key);
  }

  /** Those whose reputation is also made from what this node observes. */
  observed(): ProbePeer[] {
    return this.all().filter((peer) => this.deps.peerRecords.isAlive(peer.name) && this.observes(peer));
  }

  /** By any of the subject's numbers, since those who are drawn next begin early. */
  observes(
    { name, draws = [] }: { name: string; draws?: readonly string[] | undefined },
    observer = this.deps.self.nodeRef?.node ?? "",
  ): boolean {
    const size = this.deps.peerRecords.nodes?.size ?? 0;
    return [undefined, ...draws].some((draw) => isDrawn(observer, name, draw, size));
  }

  /** Whether the cluster is so large that a peer can take as long to learn of a new host as a silence takes to count. */
  get areSlowToLearn(): boolean {
    return (this.deps.peerRecords.nodes?.size ?? 0) * STRANGER_PER_NODE_MS > LIST_MIN_MS;
  }

  /** Consul's servers always probe each other, because a fault between them takes the whole cluster down. */
  isFellowServer(node: string): boolean {
    const servers = this.deps.peerRecords.servers.map(({ name }) => name);
    return servers.includes(node) && servers.includes(this.deps.self.nodeRef?.node ?? "");
  }

  /** Reads the node's record too, for ten minutes. */
  invite(node: string): void {
    if (this.#related.includes(node)) return;
    this.#guests.delete(node);
    this.#guests.set(node, this.deps.clock.monoMs() + GUEST_MS);
    for (const oldest of this.#guests.keys()) if (this.#guests.size > MOST_GUESTS) this.#guests.delete(oldest);
  }

  isGuest(node: string): boolean {
    return this.#guests.has(node);
  }

  get draw(): Draw {
    const { clock, self, peers: count, peerRecords } = this.deps;
    return {
      self: self.nodeRef?.node ?? "",
      members: [...(peerRecords.nodes?.keys() ?? [])],
      count,
      seed: self.nodeRef?.datacenter ?? "",
      epoch: Math.floor(clock.nowMs() / DRAW_MS),
    };
  }

  /**
   * Reads the records that are new. `isNewTurn`: others may be drawn now. Returns whether anything may have changed.
   * Rejects with ConsulError: then the peers stay as they were.
   */
  async read(isNewTurn: boolean, signal: AbortSignal): Promise<boolean> {
    const { clock, prober, peerRecords } = this.deps;
    const size = peerRecords.nodes?.size ?? 0;
    const { "unknown-peer": unknown = 0, "bad-hmac": otherKey = 0 } = prober.report?.reflector.dropped ?? {};
    const hasStranger = unknown + otherKey !== this.#strangers;
    const waitMs = hasStranger
      ? Math.max(STRANGER_MIN_MS, size * STRANGER_PER_NODE_MS)
      : Math.max(LIST_MIN_MS, size * LIST_PER_NODE_MS);
    if (clock.monoMs() - this.#listedAtMs < waitMs) {
      if (isNewTurn) this.#related = this.#findRelated();
      const hasNews = await this.#readRecords(signal);
      if (hasNews) this.#take();
      return hasNews;
    }
    this.#listedAtMs = clock.monoMs();
    this.#strangers = unknown + otherKey;
    await peerRecords.list(signal);
    if (hasStranger) peerRecords.retry();
    this.#related = this.#findRelated();
    await this.#readRecords(signal);
    this.#take();
    return true;
  }

  #readRecords(signal: AbortSignal): Promise<boolean> {
    const { clock, prober, peerRecords } = this.deps;
    for (const [name, untilMs] of this.#guests)
      if (clock.monoMs() >= untilMs || this.#related.includes(name)) this.#guests.delete(name);
    const keys = new Map(this.all().map(({ name, key }) => [name, key]));
    return peerRecords.read(
      [...this.#related, ...this.#guests.keys()],
      {
        linked: (node) => this.linked.has(keys.get(node) ?? ""),
        silent: (node) => prober.reach.of(keys.get(node) ?? "").silentSinceMs !== undefined,
      },
      signal,
    );
  }

  #take(): void {
    const { peerRecords } = this.deps;
    const before = this.#byKey;
    this.#byKey = new Map();
    for (const { key, record } of peerRecords.records()) {
      const [peer, twin] = [this.#peerOf(key.hex, record, before.get(key.hex)), this.#byKey.get(key.hex)];
      // Of two hosts with one key, as after a copy of a state folder, the one that is known for longer stays, if it is
      // alive.
      const isNext = twin === undefined || (!peerRecords.isAlive(twin.name) && peerRecords.isAlive(record.node));
      if (peer !== undefined && isNext) this.#byKey.set(key.hex, peer);
    }
  }

  #peerOf(
    key: string,
    { node, probe, coordinate, draws, scanMtu }: NodeState,
    before?: ProbePeer,
  ): ProbePeer | undefined {
    if (probe === undefined) return undefined;
    const own = this.deps.self.newest?.state.record.coordinate;
    return omitUndefined({
      key,
      name: node,
      contact: probe,
      keys: before?.contact.publicKey === probe.publicKey ? before.keys : this.deps.agree(node, probe.publicKey),
      estimateUs: own && coordinate && signedDistanceUs(own, coordinate),
      draws,
      scanMtu,
    });
  }

  /** The nodes that this one may probe, and that may probe it. In a small cluster these are all. */
  #findRelated(): string[] {
    const { self, peerRecords } = this.deps;
    const own = self.nodeRef?.node ?? "";
    const others = [...(peerRecords.nodes ?? [])].filter(([name]) => name !== own);
    const drawn = others.length <= OBSERVERS ? undefined : relatives(this.draw);
    const me = { name: own, draws: self.published?.draws };
    const servers = peerRecords.servers.map(({ name }) => name);
    const receiving = this.deps.prober.report?.receiving ?? [];
    // A link can outlast its draw, at either end.
    const linked = [...this.linked, ...receiving].flatMap((key) => this.get(key)?.name ?? []);
    const kept = new Set([...(servers.includes(own) ? servers : []), ...linked.filter((name) => !this.isGuest(name))]);
    return others
      .filter(
        ([name, { draws }]) =>
          drawn === undefined ||
          drawn.has(name) ||
          kept.has(name) ||
          this.observes({ name, draws }) ||
          this.observes(me, name),
      )
      .map(([name]) => name);
  }
}
