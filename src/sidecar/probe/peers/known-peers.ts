/**
 * Tracks the nodes whose records this node has read, and which it can therefore probe and answer. In a small cluster
 * these are all other nodes. In a large one they are the nodes that it might probe or be probed by (choose-peers.ts,
 * beacon/quality/draw.ts), and temporarily the nodes that a user probes.
 *
 * A known peer is `linked` (probed continuously) while probe-plan.ts selects it. A linked peer that is unresponsive,
 * and that Consul reports as dead, moves to `dead` and is still probed. It returns when it replies or Consul reports it
 * alive.
 */
import { isSampledObserver, OBSERVERS_PER_NODE } from "../../../beacon/quality/draw.js";
import { coordinateDistanceUs } from "../../../beacon/quality/coordinate.js";
import type { NodeState, ProbeContact } from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self, SignedRecords } from "../../self/self.js";
import type { PeerRecords } from "../../watch/peer-records.js";
import { type PeerSamplingParams, possiblePeers } from "./choose-peers.js";
import { findPeerZones, NO_ZONES } from "./peer-zones.js";
import type { AgreedKeys } from "../probe-keys.js";
import type { Prober } from "../thread/prober.js";

export interface ProbePeer {
  /** The peer's full Ed25519 public key, in lower-case hex. */
  key: string;
  name: string;
  contact: ProbeContact;
  zone?: string;
  /**
   * The HMAC keys shared with the peer. They are absent if its probing key is invalid, and it is then neither probed
   * nor answered.
   */
  keys?: AgreedKeys;
  /** The round-trip time estimated from both nodes' Consul coordinates. It is absent if either has no coordinate. */
  estimateUs?: number;
  /** The peer's signed random seeds, which select the nodes that observe it for its reputation. */
  draws?: readonly string[];
  /** The peer's MTU. It is absent if the peer does not accept scans. */
  scanMtu?: number;
  /** The peer was drained, and may be switched off at any moment. */
  isDrained?: true;
}

export interface KnownPeersDeps {
  prober: Pick<Prober, "report" | "reach">;
  peerRecords: Pick<PeerRecords, "nodes" | "isAlive" | "list" | "read" | "retry" | "records" | "servers">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "nodeRef" | "published"> & { readonly newest: Pick<SignedRecords, "state"> | undefined };
  /**
   * Derives the HMAC keys shared with `node` from its X25519 public key (hex). Returns undefined if that key is
   * invalid.
   */
  deriveKeys: (node: string, publicKey: string) => AgreedKeys | undefined;
  /** How many peers this node probes continuously (--probe-peers). */
  peers: number;
}

/**
 * The nodes are listed from KV every 15 s, and less often in a large cluster, so that the total load on Consul grows
 * linearly with the cluster.
 */
const MIN_LIST_INTERVAL_MS = 15_000;
const LIST_INTERVAL_PER_NODE_MS = 1_500;
/** The nodes are listed sooner after a probe from an unknown sender, which might be a node that has just joined. */
const MIN_EARLY_LIST_INTERVAL_MS = 2_000;
const EARLY_LIST_INTERVAL_PER_NODE_MS = 50;
/** A quarter of the peers is resampled in each epoch. Epochs follow Unix time, so all nodes agree on them. */
const SAMPLE_EPOCH_MS = 1_800_000;
/**
 * A guest is a node whose record is read only temporarily, because a user runs `hypercore probe` between it and this
 * node.
 */
const MAX_GUESTS = 8;
const GUEST_TTL_MS = 600_000;

export class KnownPeers {
  /** The public keys of the peers that this node probes continuously, and signs link reports about. */
  linked: ReadonlySet<string> = new Set();
  /**
   * The public keys of linked peers that have died. They are still probed, because a peer can reply again before Consul
   * reports it alive.
   */
  dead: ReadonlySet<string> = new Set();
  zones = NO_ZONES;
  /** An unresponsive peer stays in this map, so that it is still probed. */
  #byKey = new Map<string, ProbePeer>();
  /** The nodes whose records this node reads, because it might probe them or be probed by them. */
  #possiblePeerNames: readonly string[] = [];
  /** Maps the name of each temporarily known node (guest) to the monotonic time at which it is forgotten. */
  readonly #guestExpiryByNode = new Map<string, number>();
  #nodesListedAtMs = Number.NEGATIVE_INFINITY;
  /**
   * The reflector's count of probes from unknown senders or with a wrong HMAC when the nodes were last listed from KV.
   */
  #unknownSenderProbes = 0;

  constructor(private readonly deps: KnownPeersDeps) {}

  all(): ProbePeer[] {
    return [...this.#byKey.values()];
  }

  get ownZone(): string | undefined {
    return this.deps.self.newest?.state.record.zone;
  }

  /** Looks a peer up by its full public key in hex. */
  get(key: string): ProbePeer | undefined {
    return this.#byKey.get(key);
  }

  /** Returns the live peers for whose reputation this node is an observer. */
  observedPeers(): ProbePeer[] {
    return this.all().filter((peer) => this.deps.peerRecords.isAlive(peer.name) && this.observes(peer));
  }

  /**
   * Returns whether `observer` is selected to score the named node for its reputation. Both the node's current and its
   * next random seed count, because the next day's observers start probing early.
   */
  observes(
    { name, draws = [] }: { name: string; draws?: readonly string[] | undefined },
    observer = this.deps.self.nodeRef?.node ?? "",
  ): boolean {
    const size = this.deps.peerRecords.nodes?.size ?? 0;
    return [undefined, ...draws].some((draw) => isSampledObserver(observer, name, draw, size));
  }

  /**
   * True if the cluster is so large that a peer can take longer to discover a new node than that node takes to report
   * the missing replies as a fault.
   */
  get isDiscoverySlow(): boolean {
    return (this.deps.peerRecords.nodes?.size ?? 0) * EARLY_LIST_INTERVAL_PER_NODE_MS > MIN_LIST_INTERVAL_MS;
  }

  /** Consul's servers always probe each other, because a fault between them takes the whole cluster down. */
  isFellowServer(node: string): boolean {
    const servers = this.deps.peerRecords.servers.map(({ name }) => name);
    return servers.includes(node) && servers.includes(this.deps.self.nodeRef?.node ?? "");
  }

  /** Makes the node temporarily known (a guest), so that its record is read for the next ten minutes. */
  addGuest(node: string): void {
    if (this.#possiblePeerNames.includes(node)) return;
    this.#guestExpiryByNode.delete(node);
    this.#guestExpiryByNode.set(node, this.deps.clock.monoMs() + GUEST_TTL_MS);
    for (const oldest of this.#guestExpiryByNode.keys())
      if (this.#guestExpiryByNode.size > MAX_GUESTS) this.#guestExpiryByNode.delete(oldest);
  }

  isGuest(node: string): boolean {
    return this.#guestExpiryByNode.has(node);
  }

  get samplingInput(): Required<PeerSamplingParams> {
    const { clock, self, peers: count, peerRecords } = this.deps;
    return {
      self: self.nodeRef?.node ?? "",
      members: [...(peerRecords.nodes?.keys() ?? [])],
      count,
      seed: self.nodeRef?.datacenter ?? "",
      epoch: Math.floor(clock.nowMs() / SAMPLE_EPOCH_MS),
      zones: this.zones,
    };
  }

  /**
   * Reads new peer records, and returns whether the peers might have changed. `isNewSlot` is true about once a minute,
   * when the peers are chosen again. Rejects with ConsulError, and then leaves the peers unchanged.
   */
  async read(isNewSlot: boolean, signal: AbortSignal): Promise<boolean> {
    const { clock, prober, peerRecords } = this.deps;
    const size = peerRecords.nodes?.size ?? 0;
    const { "unknown-peer": unknown = 0, "bad-hmac": otherKey = 0 } = prober.report?.reflector.dropped ?? {};
    const hasUnknownSender = unknown + otherKey !== this.#unknownSenderProbes;
    const waitMs = hasUnknownSender
      ? Math.max(MIN_EARLY_LIST_INTERVAL_MS, size * EARLY_LIST_INTERVAL_PER_NODE_MS)
      : Math.max(MIN_LIST_INTERVAL_MS, size * LIST_INTERVAL_PER_NODE_MS);
    if (clock.monoMs() - this.#nodesListedAtMs < waitMs) {
      if (isNewSlot) this.#possiblePeerNames = this.#findPossiblePeers();
      const hasNews = await this.#readRecords(signal);
      if (hasNews) this.#rebuildPeers();
      return hasNews;
    }
    this.#nodesListedAtMs = clock.monoMs();
    this.#unknownSenderProbes = unknown + otherKey;
    await peerRecords.list(signal);
    if (hasUnknownSender) peerRecords.retry();
    // The possible peers include neighbours in the own zone, which the new list can have changed.
    this.#findZones();
    this.#possiblePeerNames = this.#findPossiblePeers();
    await this.#readRecords(signal);
    this.#rebuildPeers();
    return true;
  }

  #readRecords(signal: AbortSignal): Promise<boolean> {
    const { clock, prober, peerRecords } = this.deps;
    for (const [name, untilMs] of this.#guestExpiryByNode)
      if (clock.monoMs() >= untilMs || this.#possiblePeerNames.includes(name)) this.#guestExpiryByNode.delete(name);
    const keys = new Map(this.all().map(({ name, key }) => [name, key]));
    return peerRecords.read(
      [...this.#possiblePeerNames, ...this.#guestExpiryByNode.keys()],
      {
        linked: (node) => this.linked.has(keys.get(node) ?? ""),
        unresponsive: (node) => prober.reach.of(keys.get(node) ?? "").silentSinceMs !== undefined,
      },
      signal,
    );
  }

  #rebuildPeers(): void {
    const { peerRecords } = this.deps;
    const before = this.#byKey;
    this.#byKey = new Map();
    for (const { key, record } of peerRecords.records()) {
      const [peer, sameKeyPeer] = [this.#buildPeer(key.hex, record, before.get(key.hex)), this.#byKey.get(key.hex)];
      // Two nodes share a key if a state directory was copied. The one that was known first stays, as long as it is
      // alive.
      const takesKey =
        sameKeyPeer === undefined || (!peerRecords.isAlive(sameKeyPeer.name) && peerRecords.isAlive(record.node));
      if (peer !== undefined && takesKey) this.#byKey.set(key.hex, peer);
    }
    this.#findZones();
  }

  #findZones(): void {
    const { self, peerRecords } = this.deps;
    const own = self.nodeRef?.node ?? "";
    this.zones = findPeerZones({
      self: own,
      digests: peerRecords.nodes ?? new Map(),
      signed: new Map([...this.all().map(({ name, zone }) => [name, zone] as const), [own, this.ownZone]]),
      isAlive: (node) => peerRecords.isAlive(node),
    });
  }

  #buildPeer(
    key: string,
    { node, probe, coordinate, draws, scanMtu, isDrained, zone }: NodeState,
    before?: ProbePeer,
  ): ProbePeer | undefined {
    if (probe === undefined) return undefined;
    const own = this.deps.self.newest?.state.record.coordinate;
    return omitUndefined({
      key,
      name: node,
      contact: probe,
      zone,
      keys: before?.contact.publicKey === probe.publicKey ? before.keys : this.deps.deriveKeys(node, probe.publicKey),
      estimateUs: own && coordinate && coordinateDistanceUs(own, coordinate),
      draws,
      scanMtu,
      isDrained,
    });
  }

  /** Returns the nodes that this node might probe or be probed by. In a small cluster these are all other nodes. */
  #findPossiblePeers(): string[] {
    const { self, peerRecords } = this.deps;
    const own = self.nodeRef?.node ?? "";
    const others = [...(peerRecords.nodes ?? [])].filter(([name]) => name !== own);
    const drawn = others.length <= OBSERVERS_PER_NODE ? undefined : possiblePeers(this.samplingInput);
    const me = { name: own, draws: self.published?.draws };
    const servers = peerRecords.servers.map(({ name }) => name);
    const receiving = this.deps.prober.report?.receiving ?? [];
    // This node or its peer can keep probing a link after the random choice of peers has moved on, so such peers stay
    // known.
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
