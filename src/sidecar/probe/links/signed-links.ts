/** Turns the prober's measurements into what this node signs: its summary, link reports, faults and observations. */
import { PROBES_PER_CHUNK, type ExchangeRecord, newestChunks } from "../../../beacon/quality/exchange.js";
import { FaultLog } from "../../../beacon/diagnosis/detect/fault-log.js";
import type { StoredBaseline } from "../../../beacon/diagnosis/detect/link-judge.js";
import { type NodeSummary, summarizeNode, isPeerUnresponsive } from "../../../beacon/quality/node-summary.js";
import { currentValuesOf } from "../../../beacon/diagnosis/detect/present.js";
import { areTimesExact, type CountedProbe } from "../../../beacon/diagnosis/detect/probes.js";
import { peerScoreFromReport } from "../../../beacon/quality/reputation.js";
import { summarizeByZone, type ZoneLinks } from "../../../beacon/quality/zones/zone-links.js";
import {
  type CurrentLinkValues,
  type LinkFault,
  MAX_LINKS,
  type Observation,
  type PeerFault,
  type SignedLinkReport,
} from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import type { SavedObservations } from "../../disk/observation-file.js";
import type { Cadence } from "../../self/cadence.js";
import type { PeerRecords } from "../../watch/peer-records.js";
import type { KnownPeers, ProbePeer } from "../peers/known-peers.js";
import type { Prober } from "../thread/prober.js";
import type { OutgoingLink, ProbeReport } from "../thread/probe-report.js";
import { HostDelay, type HostDelayFields } from "./host-delay.js";
import { Observations } from "./observations.js";
import type { PeerReach } from "../thread/reach-history.js";
import { type StallFields, StallMonitor } from "./stall-monitor.js";

export interface SignedLinksDeps {
  prober: Pick<Prober, "report" | "reach">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: { cadence: Pick<Cadence, "publishIntervalMs"> };
  peerRecords: Pick<PeerRecords, "isAlive">;
  /** Returns true while the cluster expects another key of this node. */
  isKeyRefused?: () => boolean;
  /** Returns true while Consul does not know this sidecar's token. */
  isTokenRevoked?: () => boolean;
  /** The time between two probes to one peer. */
  intervalMs: number;
  /** How many peers this node probes continuously (--probe-peers). */
  peers: number;
  /** Returns the named node's baseline for times of this kind, or undefined if the link has too little history. */
  baselineOf: (peer: string, isExact: boolean) => StoredBaseline | undefined;
  /**
   * The observations and faults read from disk at startup, and the function that saves them, which throws StateError.
   */
  saved: SavedObservations & { write: (observed: SavedObservations) => void };
  /** Receives the last day's faults after each evaluation of the links. */
  onJudged?: ((faults: readonly PeerFault[], nowMs: number) => void) | undefined;
  /** Logs when saving the observations to disk starts or stops failing. */
  diskHealth: Pick<HealthLog, "onResult">;
}

/**
 * Peers that are not probed continuously are probed in rotation for their reputation. Each turn (a slot) lasts this
 * many probe intervals.
 */
const PROBES_PER_ROTATION_SLOT = 60;
/**
 * The last measured summary stays in use this long while most peers are unresponsive. Consul needs about 7 s to report
 * a dead node, and longer if several die at once.
 */
const SUMMARY_HOLD_MS = 30_000;
/** After a start, the saved faults stay active for this long while the sidecar finds its peers again. */
const FIND_PEERS_MS = 30_000;
/** Without an operator key, a new key is accepted on one node after the other, which may take this long. */
const ACCEPT_KEY_MS = 300_000;

export class SignedLinks {
  /** Detects long stalls of this process, which spoil its measurements unless the kernel stamps the packets. */
  readonly stallMonitor = new StallMonitor();
  /** The reputation scores of peers that are probed only in rotation, or whose link is still new. */
  readonly observed: Observations;
  readonly #faults: FaultLog;
  readonly #hostDelay: HostDelay;
  /** The host's delay includes this report of the prober. */
  #countedReport: ProbeReport | undefined;
  /**
   * Identifies the newest probe and report at the last evaluation, so that an evaluation without new data is skipped.
   */
  #lastEvaluatedFingerprint = "";
  /** Identifies the faults on disk and their end times, so that the file is rewritten only after a change. */
  #savedFaultsFingerprint: string | undefined;
  readonly #startedMonoMs: number;
  /** The keys of replaced machines that are still being probed. Their probes must not count for their successors. */
  #replacedKeys: readonly string[] = [];
  #rotationSlot = 0;
  #keyRefusedAtMs = Number.NEGATIVE_INFINITY;
  /** The last summary that had measured values, and when it was computed. */
  #lastMeasuredSummary: { summary: NodeSummary; monoMs: number } | undefined;

  constructor(
    private readonly deps: SignedLinksDeps,
    private readonly known: KnownPeers,
  ) {
    const { observations, faults, links } = deps.saved;
    const byPeer = new Map<string, LinkFault[]>();
    for (const { peer, fault } of faults) byPeer.getOrInsert(peer, []).push(fault);
    this.#faults = new FaultLog(byPeer, links);
    this.#hostDelay = new HostDelay(deps.intervalMs);
    this.#startedMonoMs = deps.clock.monoMs();
    this.observed = new Observations(
      observations.map(({ atMs, ...observation }) => ({ ...observation, slot: this.#rotationSlotNumber(atMs) })),
    );
  }

  /** True if the current one-minute slot has ended, so that the next peers in the rotation are due. */
  get isSlotOver(): boolean {
    return this.#rotationSlot !== this.#rotationSlotNumber(this.deps.clock.nowMs());
  }

  /** Returns each continuously probed peer with its measurements. */
  linked(): { peer: ProbePeer; measured: OutgoingLink }[] {
    return (this.deps.prober.report?.outgoing ?? []).flatMap((measured) => {
      const peer = this.known.linked.has(measured.id) ? this.known.get(measured.id) : undefined;
      return peer === undefined ? [] : [{ peer, measured }];
    });
  }

  /**
   * Returns whether each continuously probed peer, alive or dead, replies to probes, keyed by its public key in hex. It
   * works without Consul. Peers that are probed in rotation are omitted, because they change every minute. If all peers
   * are unresponsive at once, this node might be the one that is cut off.
   */
  reach(): ReadonlyMap<string, PeerReach> {
    const { linked, dead } = this.known;
    return new Map([...this.deps.prober.reach.list()].filter(([key]) => linked.has(key) || dead.has(key)));
  }

  /**
   * Returns this node's latency, jitter and loss over all its links, or only the peer counts if a long stall has spoilt
   * them. Returns undefined while nothing is probed. Only then may the caller use an estimate from Consul's
   * coordinates.
   */
  summary(): NodeSummary | undefined {
    const links = this.linked();
    if (links.every(({ measured }) => measured.summary.sent === 0)) return undefined;
    // A peer is ignored only if it is unresponsive and Consul also reports it dead.
    const alive = links.filter(
      ({ peer, measured }) => !isPeerUnresponsive(measured.summary) || this.deps.peerRecords.isAlive(peer.name),
    );
    // If all peers seem dead, none is ignored, because this node might be the one that is cut off.
    const { zones } = this.known;
    const counted = (alive.length > 0 ? alive : links).map(({ peer, measured }) => ({
      ...measured.summary,
      zone: zones.byNode.get(peer.name),
    }));
    const summary = summarizeNode(counted, zones);
    const monoMs = this.deps.clock.monoMs();
    const { peersProbed, peersAnswering } = summary;
    const isSpoilt = this.#hostDelay.fields.hostDelay === undefined && this.stallMonitor.hasLongStall(monoMs);
    // A stall delays replies, but does not explain why no peer replies at all. A node that is cut off still signs its loss.
    if (isSpoilt) return peersAnswering === 0 ? summary : { peersProbed, peersAnswering };
    if (summary.lossRatio !== undefined && !this.#isAwaitingZone(counted))
      this.#lastMeasuredSummary = { summary, monoMs };
    // If most peers stop replying at once, the earlier values apply until Consul can tell whether those peers are dead.
    if (this.#lastMeasuredSummary === undefined || monoMs - this.#lastMeasuredSummary.monoMs > SUMMARY_HOLD_MS)
      return summary;
    return { ...this.#lastMeasuredSummary.summary, peersProbed, peersAnswering };
  }

  /** Returns true in the seconds after a change of peers in which all links to a zone still lack their first probe. */
  #isAwaitingZone(links: readonly { zone: string | undefined; sent: number }[]): boolean {
    const { known, deps } = this;
    const probed = new Set(links.filter(({ sent }) => sent > 0).map(({ zone }) => zone));
    return [...known.linked].some((key) => {
      const name = known.get(key)?.name ?? "";
      const zone = known.zones.byNode.get(name);
      return zone !== undefined && !probed.has(zone) && deps.peerRecords.isAlive(name);
    });
  }

  /** Summarizes the present values of this node's own links by the zone of the peer. Links to dead peers count too. */
  byZone(): ZoneLinks[] {
    const { linked, dead, ownZone: zone } = this.known;
    return summarizeByZone(
      (this.deps.prober.report?.outgoing ?? []).flatMap((measured) => {
        const peer = linked.has(measured.id) || dead.has(measured.id) ? this.known.get(measured.id) : undefined;
        if (peer === undefined || this.#isSilenceExpected(peer.key)) return [];
        const present = this.#currentValues(peer.name, measured);
        if (present === undefined) return [];
        return { zone, peerZone: peer.zone, latencyUs: present.rtt?.p50Us, lossRatio: present.lossRatio };
      }),
    );
  }

  /** The log also knows what the links showed before a restart. Its peers are identified by name. */
  get log(): Pick<FaultLog, "isDelayed" | "hasActiveFault" | "earlierLoss" | "activePathFault"> {
    return this.#faults;
  }

  /** Returns the recent probes of each continuously probed link, oldest first. */
  recentProbes(): (readonly CountedProbe[])[] {
    return this.linked().map(({ peer }) => this.deps.prober.reach.probes(peer.key));
  }

  /** Returns what this node signs about the stalls and the delay of its own process. */
  stallFields(): StallFields & HostDelayFields {
    const { fields } = this.#hostDelay;
    const stalls = this.stallMonitor.fieldsToSign(this.deps.clock.monoMs(), this.deps.clock.nowMs());
    return { ...stalls, ...fields, ...(fields.starvedSinceMs !== undefined && { isTooBusy: true }) };
  }

  /** Returns the scores to sign for peers with which this node has no link, or only a new one. */
  observations(): Observation[] {
    const settled = this.linked().filter(({ measured }) => !this.#isNewLink(measured));
    return this.observed.list(new Set(settled.map(({ peer }) => peer.name)));
  }

  /** Returns this node's report on each of its links, whether it probes the peer or only answers the peer's probes. */
  linkReports(): SignedLinkReport[] {
    const { report } = this.deps.prober;
    if (report === undefined) return [];
    const chunks = this.#maxChunksPerReport();
    const incoming = new Map(report.incoming.map(({ id, exchanges }) => [id, newestChunks(exchanges, chunks)]));
    const probed = this.linked().filter(
      ({ peer, measured }) => measured.link.sent > 0 && !this.known.isGuest(peer.name),
    );
    const isProbed = new Set(probed.map(({ peer }) => peer));
    const reports: SignedLinkReport[] = probed.map(({ peer: { key, name }, measured }) =>
      omitUndefined({
        ...linkReportOf(measured, name),
        outgoing: newestChunks(measured.exchanges, chunks),
        incoming: incoming.get(key),
        faults: this.#faults.faultsForLinkReport(name),
        isUndecided: this.#faults.isUndecided(name) || undefined,
        watchedSinceMs: this.#faults.watchedSinceMs(name),
        isReceiving: report.receiving?.includes(key) || undefined,
        scanned: measured.scan?.coverage,
        present: this.#currentValues(name, measured),
      }),
    );
    // If this node only answers a peer, it reports the probes that it saw, which confirms the peer's own report.
    for (const peer of this.known.all()) {
      const seen = incoming.get(peer.key);
      if (
        isProbed.has(peer) ||
        seen === undefined ||
        !this.#isProbedContinuouslyByPeer(seen) ||
        this.known.isGuest(peer.name)
      )
        continue;
      const none = { sent: 0, received: 0, duplicates: 0, reordered: 0, longestBurst: 0 };
      const at = { startMs: report.atMs, endMs: report.atMs };
      reports.push({ peerKey: peer.key, peer: peer.name, ...at, ...none, incoming: seen });
    }
    return reports.slice(0, MAX_LINKS);
  }

  #currentValues(peer: string, { id, scan }: OutgoingLink): CurrentLinkValues | undefined {
    const values = currentValuesOf(this.deps.prober.reach.probes(id), this.#faults.faultsForLinkReport(peer), scan);
    return values?.isExact ? omitUndefined({ ...values, usualUs: this.#faults.exactUsualUs(peer) }) : values;
  }

  /** Returns the last day's faults of all links. */
  faults(): PeerFault[] {
    return this.#faults.all(this.#evaluatedPeers(), this.deps.clock.nowMs());
  }

  /** Returns the last day's faults that the given link reports do not contain. */
  otherFaults(reports: readonly SignedLinkReport[]): PeerFault[] {
    const linked = reports.filter(({ faults }) => faults !== undefined).map(({ peer }) => peer);
    return this.#faults.faultsOutsideLinkReports(new Set(linked), this.#evaluatedPeers(), this.deps.clock.nowMs());
  }

  /**
   * Updates the host's delay and the faults of all links if there are new probes. Links to dead peers are included, so
   * that their faults are known when they return.
   */
  updateFaults(): void {
    const { clock, prober, baselineOf } = this.deps;
    const { linked, dead } = this.known;
    const newestMs = Math.max(...[...linked, ...dead].map((key) => prober.reach.probes(key).at(-1)?.sentAtMs ?? 0));
    const judged = `${newestMs} ${prober.report?.atMs}`;
    if (judged === this.#lastEvaluatedFingerprint) return;
    this.#lastEvaluatedFingerprint = judged;
    if (prober.report !== this.#countedReport)
      this.#hostDelay.add(prober.report?.hostDelaysUs ?? [], clock.monoMs(), clock.nowMs());
    this.#countedReport = prober.report;
    const scans = new Map(prober.report?.outgoing.map(({ id, scan }) => [id, scan]));
    const canJudge = !this.stallMonitor.hasLongStall(clock.monoMs());
    if (this.deps.isKeyRefused?.()) this.#keyRefusedAtMs = clock.monoMs();
    const links = [...linked, ...dead].flatMap((key) => {
      const peer = this.known.get(key)?.name;
      if (peer === undefined || this.#isSilenceExpected(key) || this.#replacedKeys.includes(key)) return [];
      const probes = prober.reach.probes(key);
      return [
        { peer, probes, scan: scans.get(key), isDead: dead.has(key), ...baselineOf(peer, areTimesExact(probes)) },
      ];
    });
    this.#faults.updateFaults(links, clock.nowMs(), canJudge);
    const faults = this.faults();
    this.deps.onJudged?.(faults, clock.nowMs());
    const kept = faults.map(({ peer, fault }) => `${peer} ${fault.what} ${fault.untilMs}`).join();
    if (kept !== (this.#savedFaultsFingerprint ?? kept)) this.#saveScoresAndFaults();
    this.#savedFaultsFingerprint = kept;
  }

  /** Forgets the link to a machine whose name has passed to the machine with `successorKey`. */
  forgetMachine(name: string, key: string, successorKey: string): void {
    this.#faults.forget(name);
    this.#replacedKeys = [...this.#replacedKeys, key].filter(
      (one) => one !== successorKey && this.known.get(one) !== undefined,
    );
  }

  /**
   * A drained peer may be gone, and no peer replies to a key that it refuses. Without a token, this node cannot see a
   * peer's sidecar stop, and a restarted one does not know this node. None of these is a fault of the network.
   */
  #isSilenceExpected(key: string): boolean {
    const { answeredAtMs, silentSinceMs } = this.deps.prober.reach.of(key);
    if (silentSinceMs !== undefined && (this.known.get(key)?.isDrained || this.deps.isTokenRevoked?.())) return true;
    return answeredAtMs === undefined && this.deps.clock.monoMs() - this.#keyRefusedAtMs < ACCEPT_KEY_MS;
  }

  #evaluatedPeers(): Set<string> {
    const { linked, dead } = this.known;
    const { clock, saved } = this.deps;
    const expected = clock.monoMs() - this.#startedMonoMs < FIND_PEERS_MS ? saved.faults.map(({ peer }) => peer) : [];
    return new Set([...expected, ...[...linked, ...dead].flatMap((key) => this.known.get(key)?.name ?? [])]);
  }

  /**
   * Records the reputation scores of the peers being probed, before the caller chooses others. Returns the number of
   * the current one-minute slot of the rotation.
   */
  advanceSlot(): number {
    this.#recordPeerScores();
    if (this.isSlotOver) this.#saveScoresAndFaults();
    return (this.#rotationSlot = this.#rotationSlotNumber(this.deps.clock.nowMs()));
  }

  /** Records no scores if most peers are unresponsive, because this node might then be the one that is cut off. */
  #recordPeerScores(): void {
    const links = (this.deps.prober.report?.outgoing ?? []).filter(({ id }) => !this.known.dead.has(id));
    if (links.filter(({ summary }) => isPeerUnresponsive(summary)).length * 2 > links.length) return;
    for (const link of links) {
      const name = this.known.get(link.id)?.name;
      const scorePpm = name === undefined ? undefined : peerScoreFromReport(linkReportOf(link, name));
      if (name !== undefined && scorePpm !== undefined)
        this.observed.record(
          name,
          this.#rotationSlot,
          scorePpm,
          this.known.linked.has(link.id) && this.#isNewLink(link),
        );
    }
  }

  /**
   * Saves the reputation scores and faults to disk. This runs about once a minute, and when a fault begins or ends. An
   * active fault is saved as cut short, and resumes after a restart.
   */
  #saveScoresAndFaults(): void {
    const { clock, saved: kept, diskHealth, intervalMs } = this.deps;
    try {
      kept.write({
        observations: this.observed
          .all()
          .map(({ slot, ...observation }) => ({ ...observation, atMs: slot * PROBES_PER_ROTATION_SLOT * intervalMs })),
        faults: this.#faults.all(new Set(), clock.nowMs()),
        links: this.#faults.savedLinks(),
      });
      diskHealth.onResult(undefined);
    } catch (error) {
      diskHealth.onResult(error);
    }
  }

  #rotationSlotNumber(atMs: number): number {
    return Math.floor(atMs / (PROBES_PER_ROTATION_SLOT * this.deps.intervalMs));
  }

  /** Returns whether the peer probes this node continuously, rather than for one minute of its rotation. */
  #isProbedContinuouslyByPeer({ lastChunk }: ExchangeRecord): boolean {
    return this.known.all().length <= this.deps.peers || lastChunk * PROBES_PER_CHUNK > PROBES_PER_ROTATION_SLOT;
  }

  /** Returns whether the link is so new that the peer might not have published its own report on it yet. */
  #isNewLink({ exchanges }: OutgoingLink): boolean {
    return (exchanges?.lastChunk ?? 0) < this.#maxChunksPerReport();
  }

  /**
   * Returns how many chunks of 16 probes a link report holds at most. Two nodes publish up to 1.1 publish intervals
   * apart, and their reports must overlap by a minute of probes.
   */
  #maxChunksPerReport(): number {
    const { self, intervalMs } = this.deps;
    return Math.ceil((self.cadence.publishIntervalMs * 1.1 + 80_000) / (PROBES_PER_CHUNK * intervalMs));
  }
}

function linkReportOf({ id, link, exchanges }: OutgoingLink, peer: string): SignedLinkReport {
  const { startMs, endMs, sent, received, duplicates, reordered, bursts, direction, rtt, jitterUs, pdv, isExact } =
    link;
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
    isExact,
    outgoing: exchanges,
  });
}
