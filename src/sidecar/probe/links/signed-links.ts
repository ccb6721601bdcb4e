/** What this node says of its own network and of its links, from what the prober measured: most of it is signed. */
import { CHUNK_PROBES, type ExchangeRecord, newestChunks } from "../../../beacon/quality/exchange.js";
import { FaultLog } from "../../../beacon/diagnosis/fault-log.js";
import { cutShort } from "../../../beacon/diagnosis/signed-faults.js";
import { type NodeSummary, headlineOf, isSilent } from "../../../beacon/quality/node-summary.js";
import { presentOf } from "../../../beacon/quality/present.js";
import { observationOf } from "../../../beacon/quality/reputation.js";
import {
  type LinkFault,
  MAX_LINKS,
  type Observation,
  type PeerFault,
  type SignedLinkHalf,
} from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog } from "../../../runtime/health-log.js";
import type { Observed } from "../../disk/observation-file.js";
import type { Cadence } from "../../self/cadence.js";
import type { PeerRecords } from "../../watch/peer-records.js";
import type { KnownPeers, ProbePeer } from "../known-peers.js";
import type { Prober } from "../prober.js";
import type { OutgoingLink } from "../prober-messages.js";
import { Observations } from "./observations.js";
import type { PeerReach } from "./reach-history.js";
import { Standstill } from "./standstill.js";

export interface SignedLinksDeps {
  prober: Pick<Prober, "report" | "reach">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: { cadence: Pick<Cadence, "publishIntervalMs"> };
  peerRecords: Pick<PeerRecords, "isAlive">;
  /** Between two probes to one peer. */
  intervalMs: number;
  /** How many peers to probe. */
  peers: number;
  /** The usual round trip to a node, by its name. */
  usualUs: (peer: string) => number | undefined;
  /** On this node's disk. `write` throws StateError. */
  kept: Observed & { write: (observed: Observed) => void };
  /** Called with the last day's faults, each time that the links were judged. */
  onJudged?: (faults: readonly PeerFault[], nowMs: number) => void;
  diskHealth: Pick<HealthLog, "onResult">;
}

/** So many probes a peer gets in its turn. */
const TURN_PROBES = 60;
/** Consul reports a dead node after about 7 s, and later if several die at once. */
const HELD_MS = 30_000;
const STALL_STEP_MS = 100_000;

export class SignedLinks {
  /** Whether this process has stood still: then it has no values of its own. */
  readonly standstill = new Standstill();
  /** Of peers that are probed in turn, or that it has no old link with. */
  readonly observed: Observations;
  readonly #faults: FaultLog;
  /** Up to the probe that left then, and the report that was made then. */
  #judged = "";
  /** Which faults the disk has, and which of them lasted. */
  #keptFaults: string | undefined;
  #stalledAtMs: number | undefined;
  #turn = 0;
  /** The last headline that has values. */
  #measured: { headline: NodeSummary; monoMs: number } | undefined;

  constructor(
    private readonly deps: SignedLinksDeps,
    private readonly known: KnownPeers,
  ) {
    const { observations, faults } = deps.kept;
    const byPeer = new Map<string, LinkFault[]>();
    for (const { peer, fault } of faults) byPeer.set(peer, [...(byPeer.get(peer) ?? []), fault]);
    this.#faults = new FaultLog(byPeer);
    this.observed = new Observations(
      observations.map(({ atMs, ...observation }) => ({ ...observation, turn: this.#turnAt(atMs) })),
    );
  }

  /** Others are probed in the next one. */
  get isTurnOver(): boolean {
    return this.#turn !== this.#turnAt(this.deps.clock.nowMs());
  }

  /** What was measured with each peer that this node probes for its links. */
  linked(): { peer: ProbePeer; measured: OutgoingLink }[] {
    return (this.deps.prober.report?.outgoing ?? []).flatMap((measured) => {
      const peer = this.known.linked.has(measured.id) ? this.known.get(measured.id) : undefined;
      return peer === undefined ? [] : [{ peer, measured }];
    });
  }

  /**
   * By the peer's whole key in hex: each peer that this node probes for its links or did until it died, with Consul or
   * without. Not those that are probed in turn, which would come and go. If all are silent at once, it may be this node
   * that is cut off.
   */
  reach(): ReadonlyMap<string, PeerReach> {
    const { linked, dead } = this.known;
    return new Map([...this.deps.prober.reach.list()].filter(([key]) => linked.has(key) || dead.has(key)));
  }

  /**
   * Undefined while nothing is probed: then, and only then, an estimate may stand in. Without values if this process
   * stood still.
   */
  headline(): NodeSummary | undefined {
    const links = this.linked();
    if (links.every(({ measured }) => measured.summary.sent === 0)) return undefined;
    // The gossip pool has lost the node, and it does not answer probes. If only its Consul agent is down, it counts.
    const alive = links.filter(
      ({ peer, measured }) => !isSilent(measured.summary) || this.deps.peerRecords.isAlive(peer.name),
    );
    // If all seem dead, it may be this node that is cut off.
    const headline = headlineOf((alive.length > 0 ? alive : links).map(({ measured }) => measured.summary));
    const monoMs = this.deps.clock.monoMs();
    const { peersProbed, peersAnswering } = headline;
    if (this.standstill.isLong(monoMs)) return { peersProbed, peersAnswering };
    if (headline.lossRatio !== undefined) this.#measured = { headline, monoMs };
    // Most peers are silent at once: what was measured before holds until Consul can tell if they are dead.
    if (this.#measured === undefined || monoMs - this.#measured.monoMs > HELD_MS) return headline;
    return { ...this.#measured.headline, peersProbed, peersAnswering };
  }

  /** Whether the link with this peer is slower than usual now. */
  isDelayed(peer: string): boolean {
    return this.#faults.isDelayed(peer);
  }

  /** For the signed state. While the process goes on stalling, it moves on in steps, because each one is a write. */
  stalledAtMs(): number | undefined {
    const nowMs = this.deps.clock.nowMs();
    if (this.standstill.hasStalled && nowMs - (this.#stalledAtMs ?? 0) >= STALL_STEP_MS) this.#stalledAtMs = nowMs;
    return this.#stalledAtMs;
  }

  /** For the signed state: of peers that it does not probe for its links, or not for long enough. */
  observations(): Observation[] {
    const settled = this.linked().filter(({ measured }) => !this.#isNew(measured));
    return this.observed.list(new Set(settled.map(({ peer }) => peer.name)));
  }

  /** This node's end of its links, for the signed state; those that it probes and those that probe it. */
  halves(): SignedLinkHalf[] {
    const { report } = this.deps.prober;
    if (report === undefined) return [];
    const chunks = this.#publishedChunks();
    const incoming = new Map(report.incoming.map(({ id, exchanges }) => [id, newestChunks(exchanges, chunks)]));
    const probed = this.linked().filter(
      ({ peer, measured }) => measured.link.sent > 0 && !this.known.isGuest(peer.name),
    );
    const isProbed = new Set(probed.map(({ peer }) => peer));
    const halves: SignedLinkHalf[] = probed.map(({ peer: { key, name }, measured }) =>
      omitUndefined({
        ...halfOf(measured, name),
        outgoing: newestChunks(measured.exchanges, chunks),
        incoming: incoming.get(key),
        faults: this.#faults.of(name),
        isUndecided: this.#faults.isUndecided(name) || undefined,
        watchedSinceMs: this.#faults.watchedSinceMs(name),
        isReceiving: report.receiving?.includes(key) || undefined,
        scanned: measured.scan?.coverage,
        present: presentOf(this.deps.prober.reach.probes(key), this.#faults.of(name), measured.scan),
      }),
    );
    // Only answered, not probed: what it saw of the peer's probes is all it has to say, and what confirms them.
    for (const peer of this.known.all()) {
      const seen = incoming.get(peer.key);
      if (isProbed.has(peer) || seen === undefined || !this.#isLink(seen) || this.known.isGuest(peer.name)) continue;
      const none = { sent: 0, received: 0, duplicates: 0, reordered: 0, longestBurst: 0 };
      const at = { startMs: report.atMs, endMs: report.atMs };
      halves.push({ peerKey: peer.key, peer: peer.name, ...at, ...none, incoming: seen });
    }
    return halves.slice(0, MAX_LINKS);
  }

  /** For the signed state: the last day's faults that are not in these halves. */
  otherFaults(halves: readonly SignedLinkHalf[]): PeerFault[] {
    const linked = halves.filter(({ faults }) => faults !== undefined).map(({ peer }) => peer);
    return this.#faults.others(new Set(linked), this.#judgedPeers(), this.deps.clock.nowMs());
  }

  /**
   * What is wrong with its links, and with those to dead peers, for when they are back. Only if there is news.
   */
  judge(): void {
    const { clock, prober, usualUs } = this.deps;
    const { linked, dead } = this.known;
    const newestMs = Math.max(...[...linked, ...dead].map((key) => prober.reach.probes(key).at(-1)?.sentAtMs ?? 0));
    const judged = `${newestMs} ${prober.report?.atMs}`;
    if (judged === this.#judged) return;
    this.#judged = judged;
    const scans = new Map(prober.report?.outgoing.map(({ id, scan }) => [id, scan]));
    const canJudge = !this.standstill.isLong(clock.monoMs());
    for (const keys of [linked, dead]) {
      const links = [...keys].flatMap((key) => {
        const peer = this.known.get(key)?.name;
        if (peer === undefined) return [];
        return [{ peer, probes: prober.reach.probes(key), usualUs: usualUs(peer), scan: scans.get(key) }];
      });
      this.#faults.judge(links, clock.nowMs(), canJudge);
    }
    const faults = this.#faults.all(this.#judgedPeers(), clock.nowMs());
    this.deps.onJudged?.(faults, clock.nowMs());
    const kept = faults.map(({ peer, fault }) => `${peer} ${fault.what} ${fault.untilMs}`).join();
    if (kept !== (this.#keptFaults ?? kept)) this.#keep();
    this.#keptFaults = kept;
  }

  #judgedPeers(): Set<string> {
    const { linked, dead } = this.known;
    return new Set([...linked, ...dead].flatMap((key) => this.known.get(key)?.name ?? []));
  }

  /** Notes what came of the peers that are probed now, before others are. Returns the present turn. */
  endTurn(): number {
    this.#observe();
    if (this.isTurnOver) this.#keep();
    return (this.#turn = this.#turnAt(this.deps.clock.nowMs()));
  }

  /** Nothing if most are silent, for then it may be this node that is cut off. */
  #observe(): void {
    const links = (this.deps.prober.report?.outgoing ?? []).filter(({ id }) => !this.known.dead.has(id));
    if (links.filter(({ summary }) => isSilent(summary)).length * 2 > links.length) return;
    for (const link of links) {
      const name = this.known.get(link.id)?.name;
      const scorePpm = name === undefined ? undefined : observationOf(halfOf(link, name));
      if (name !== undefined && scorePpm !== undefined)
        this.observed.note(name, this.#turn, scorePpm, this.known.linked.has(link.id) && this.#isNew(link));
    }
  }

  /**
   * Once a turn, which is a minute, and when a fault begins or ends. On the disk, what lasts ends now: after a restart
   * it goes on if it is still there.
   */
  #keep(): void {
    const { clock, kept, diskHealth, intervalMs } = this.deps;
    const untilMs = clock.nowMs();
    try {
      kept.write({
        observations: this.observed
          .all()
          .map(({ turn, ...observation }) => ({ ...observation, atMs: turn * TURN_PROBES * intervalMs })),
        faults: this.#faults
          .all(this.#judgedPeers(), untilMs)
          .map(({ peer, fault }) => ({ peer, fault: cutShort(fault, untilMs) })),
      });
      diskHealth.onResult(undefined);
    } catch (error) {
      diskHealth.onResult(error);
    }
  }

  #turnAt(atMs: number): number {
    return Math.floor(atMs / (TURN_PROBES * this.deps.intervalMs));
  }

  /** Whether a peer probes this node for a link, and not only in its turn, which ends soon. */
  #isLink({ lastChunk }: ExchangeRecord): boolean {
    return this.known.all().length <= this.deps.peers || lastChunk * CHUNK_PROBES > TURN_PROBES;
  }

  /** The other end may not have published yet what a link is compared with. */
  #isNew({ exchanges }: OutgoingLink): boolean {
    return (exchanges?.lastChunk ?? 0) < this.#publishedChunks();
  }

  /**
   * How many chunks of probes a published link has at most. Two hosts publish up to one interval (and a tenth) apart,
   * and their records have to share a minute of probes.
   */
  #publishedChunks(): number {
    const { self, intervalMs } = this.deps;
    return Math.ceil((self.cadence.publishIntervalMs * 1.1 + 80_000) / (CHUNK_PROBES * intervalMs));
  }
}

function halfOf({ id, link, exchanges }: OutgoingLink, peer: string): SignedLinkHalf {
  const { startMs, endMs, sent, received, duplicates, reordered, bursts, direction, rtt, jitterUs, pdv } = link;
  return omitUndefined({
    peerKey: id,
    peer,
    startMs: Math.round(startMs),
    endMs: Math.round(endMs),
    sent,
    received,
    duplicates,
    reordered,
    longestBurst: bursts.longest,
    direction: direction && { forwardLost: direction.forwardLost, backwardLost: direction.backwardLost },
    rtt,
    jitterUs,
    pdv,
    outgoing: exchanges,
  });
}
