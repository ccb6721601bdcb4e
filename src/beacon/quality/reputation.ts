/**
 * Computes each node's score and uptime from what other nodes observed. It uses only verified states, no clock, and
 * integers in parts per million (ppm), so that the same records give the same result on any machine. Pure.
 *
 *   links, earlier observations, work outcomes ──▶ one vote per sampled observer (draw.ts) ──▶ lower median
 *       ──▶ in a small cluster, drop the observers whose own score is low ──▶ lower median again
 *
 * If both ends agree on a link, the vote is (3 × share of probes with a reply + share of chunks with a reply) / 4. If
 * they contradict each other, it is 0. If nothing could be compared, as in a link's first minutes, there is no vote.
 * The caller decides which records are trusted. docs/explain/reputation.md says what colluding nodes can achieve.
 */
import type { Verified } from "../records/envelope.js";
import { isSampledObserver, OBSERVERS_PER_NODE } from "./draw.js";
import { countNonEmptyChunks } from "./exchange.js";
import { joinReports, rttsDisagree } from "./join.js";
import {
  compareRecordOrder,
  DEFAULT_SKEW_MS,
  type NodeState,
  type SignedLinkReport,
  type UptimeReport,
} from "../records/record.js";
import { isTrusted, type NodeView, type Reputation, type Uptime } from "../trust/node-view.js";
import type { Rotation } from "../records/rotation.js";
import { createFirstKeyLookup } from "../trust/rotation-chain.js";
import { groupByKey } from "../../base/group-by.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { medianUptime } from "./uptime.js";
import { keyIdOf } from "../records/keys.js";
import { PPM } from "../../base/fields.js";

/** An observer votes on a link only after it has sent this many probes. */
const MIN_PROBES_TO_VOTE = 10;
/** With only two observers, a single liar would decide the score. */
const MIN_OBSERVERS = 3;
/** If only two observers are left, their votes count if they are this close. A liar can then shift a value by no more. */
const PAIR_TOLERANCE_PPM = 10_000;
/** An observer whose own score is below this loses its vote, if enough other observers remain. */
const MIN_OBSERVER_SCORE_PPM = PPM / 2;
const REPLY_SHARE_WEIGHT = 3;
const UPTIME_WEIGHT = 1;

export interface ReputationOptions {
  /**
   * Maps a key to its node's permanent identity, which is the node's first key. By default each key is its own
   * identity.
   */
  identityOf?: (key: string) => string;
  /** Observers can still name a node by one of these keys, which it has rotated away from. */
  formerKeys?: readonly string[];
  /** The version of the scoring rules. The default is the current one. */
  rules?: number;
}

/** The version of the current scoring rules. */
export const SCORING_RULES_VERSION = 2;
/** Only version 1 of the rules, by which old exports are recomputed, counts differing round-trip times as a dispute. */
const RTT_DISPUTE_BY_RULES_VERSION: Partial<Record<number, typeof rttsDisagree>> = {
  1: (a, b) => rttsDisagree(a, b, { toleranceUs: 1_000, minReplies: 0 }),
};

export interface ScoredNode {
  identity: string;
  /** The public key that signed the node's state, in lower-case hex. */
  key: string;
  node: string;
  /** The score is absent while too few nodes observe this one. */
  scorePpm?: number;
  /** The number of votes that were counted. It is also set if they are too few for a score. */
  observers: number;
  /**
   * The substitute for the score while one of four nodes is missing. Like `uptime`, it is not part of the hashed
   * document, so that all releases compute the same hash from the same records.
   */
  pairScorePpm?: number;
  /** The uptime is absent while too few nodes remember this one. */
  uptime?: Uptime;
}

export interface Reputations {
  /** The SHA-256 of each input state in lower-case hex, sorted. */
  records: readonly string[];
  /** The number of nodes that cast at least one vote. */
  observing: number;
  /** A node needs this many votes to get a score. */
  quorum: number;
  /** The nodes are sorted by identity. */
  nodes: readonly ScoredNode[];
}

interface ReportingNode {
  identity: string;
  state: Verified<NodeState>;
  /** Keyed by the peer's identity. */
  reports: ReadonlyMap<string, SignedLinkReport>;
  /** The map gives, for each peer's identity, the share (in ppm) of the workloads placed there that ran. */
  workSuccessPpm: ReadonlyMap<string, number>;
}
/** Each observer's vote in ppm, keyed by the observer's identity. */
type Votes = ReadonlyMap<string, number>;

export function reputationsOf(states: readonly Verified<NodeState>[], options: ReputationOptions = {}): Reputations {
  const { identityOf = (key) => key, formerKeys = [], rules = SCORING_RULES_VERSION } = options;
  const areApart = RTT_DISPUTE_BY_RULES_VERSION[rules] ?? (() => false);
  const reporters = collectReportingNodes(states, identityOf);
  const byIdentity = new Map(reporters.map((reporter) => [reporter.identity, reporter]));
  const byName = new Map(reporters.map((reporter) => [reporter.state.record.node, reporter]));
  const votesOn = new Map(reporters.map(({ identity }) => [identity, new Map<string, number>()]));
  let observing = 0;
  for (const observer of reporters) {
    const votes = votesCastBy(observer, byIdentity, byName, areApart);
    if (votes.size > 0) observing += 1;
    for (const [{ identity, state }, vote] of votes) {
      if (isSampledObserver(observer.state.record.node, state.record.node, state.record.draws?.[0], reporters.length))
        votesOn.get(identity)?.set(observer.identity, vote);
    }
  }
  const isSmall = reporters.length <= OBSERVERS_PER_NODE + 1;
  const quorum = quorumOf(observing, isSmall);
  const remembered = reporters.flatMap(({ state }) => state.record.uptimes?.length ?? []);
  const lacksFourthNode = observing === MIN_OBSERVERS && remembered.some((count) => count >= MIN_OBSERVERS);
  const keys = [...formerKeys, ...reporters.map(({ state }) => state.key.hex)];
  const byKeyId = new Map(keys.map((key) => [keyIdOf(key), byIdentity.get(identityOf(key))]));
  const uptimeReportsOn = collectUptimeReports(reporters, byKeyId, votesOn);
  const first = new Map([...votesOn].map(([subject, votes]) => [subject, median(votes, quorum)]));
  const nodes = reporters.map(({ identity, state }): ScoredNode => {
    const all: Votes = votesOn.get(identity) ?? new Map<string, number>();
    const reputable = new Map([...all].filter(([observer]) => (first.get(observer) ?? PPM) >= MIN_OBSERVER_SCORE_PPM));
    const counted = isSmall && reputable.size >= quorum ? reputable : all;
    return omitUndefined({
      identity,
      key: state.key.hex,
      node: state.record.node,
      observers: counted.size,
      scorePpm: median(counted, quorum),
      pairScorePpm: lacksFourthNode && isAgreeingPair([...all.values()]) ? Math.min(...all.values()) : undefined,
      uptime: uptimeOf(uptimeReportsOn.get(identity) ?? [], remembered.length, isSmall),
    });
  });
  return { records: states.map(({ hash }) => hash).sort(), observing, quorum, nodes };
}

function quorumOf(observing: number, isSmall: boolean): number {
  return isSmall ? Math.max(MIN_OBSERVERS, 2 * Math.floor(observing / 3) + 1) : OBSERVERS_PER_NODE / 2;
}

function isAgreeingPair(votesPpm: readonly number[]): boolean {
  return votesPpm.length === 2 && Math.max(...votesPpm) - Math.min(...votesPpm) <= PAIR_TOLERANCE_PPM;
}

/** Returns, by identity, one uptime report of each sampled observer. */
function collectUptimeReports(
  reporters: readonly ReportingNode[],
  byKeyId: ReadonlyMap<string, ReportingNode | undefined>,
  votesOn: ReadonlyMap<string, Votes>,
): Map<string, UptimeReport[]> {
  const reportsOn = new Map(reporters.map(({ identity }): [string, UptimeReport[]] => [identity, []]));
  for (const observer of reporters) {
    const { node, uptimes = [] } = observer.state.record;
    const done = new Set([observer]);
    for (const report of uptimes) {
      const subject = byKeyId.get(report.keyId);
      if (subject === undefined || done.has(subject)) continue;
      done.add(subject);
      const { record } = subject.state;
      // A counted vote shows that the observer is sampled, which saves a hash.
      const hasVoted = votesOn.get(subject.identity)?.has(observer.identity) === true;
      if (hasVoted || isSampledObserver(node, record.node, record.draws?.[0], reporters.length))
        reportsOn.get(subject.identity)?.push(report);
    }
  }
  return reportsOn;
}

/**
 * `remembering` counts the nodes that sign any history. In a small cluster, a third of them is a minority of any
 * quorum, so the oldest observers can decide. In a large one, that holds only for the whole sample.
 */
function uptimeOf(reports: readonly UptimeReport[], remembering: number, isSmall: boolean): Uptime | undefined {
  const quorum = quorumOf(remembering, isSmall);
  if (reports.length >= quorum) return medianUptime(reports, isSmall ? quorum : reports.length);
  const isPair = isSmall && remembering === MIN_OBSERVERS && isAgreeingPair(reports.map(({ downPpm }) => downPpm));
  return isPair ? medianUptime(reports, reports.length) : undefined;
}

/**
 * Returns one reporter per identity, with its newest state. An identity that signs for two nodes is left out, because
 * nobody can tell which of them was observed.
 */
function collectReportingNodes(
  states: readonly Verified<NodeState>[],
  identityOf: (key: string) => string,
): ReportingNode[] {
  const byIdentity = groupByKey(states, ({ key }) => identityOf(key.hex));
  return [...byIdentity]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([identity, own]) => {
      const [state] = own.sort((a, b) => compareRecordOrder(b.record, a.record) || (a.hash < b.hash ? -1 : 1));
      if (own.some(({ record }) => record.node !== state.record.node)) return [];
      return [
        {
          identity,
          state,
          reports: reportsByPeer(state.record, identity, identityOf),
          workSuccessPpm: workSuccessByPeer(state.record, identityOf),
        },
      ];
    });
}

/**
 * Returns the newest report about each peer. It skips a report whose window ended long before the state was signed, or
 * later than that.
 */
function reportsByPeer(
  { links = [], issuedAtMs, validityMs }: NodeState,
  self: string,
  identityOf: (key: string) => string,
): Map<string, SignedLinkReport> {
  const reports = new Map<string, SignedLinkReport>();
  for (const report of links) {
    const peer = identityOf(report.peerKey);
    const ageMs = issuedAtMs - report.endMs;
    if (peer === self || ageMs > validityMs || ageMs < -DEFAULT_SKEW_MS) continue;
    const other = reports.get(peer);
    if (other === undefined || report.endMs > other.endMs) reports.set(peer, report);
  }
  return reports;
}

/**
 * Returns the observer's vote on each node that it knows. A link whose two reports could be compared takes precedence
 * over a score from earlier probing. If the observer also placed workloads on the node, their outcome is half of the
 * vote.
 */
function votesCastBy(
  observer: ReportingNode,
  byIdentity: ReadonlyMap<string, ReportingNode>,
  byName: ReadonlyMap<string, ReportingNode>,
  areApart: typeof rttsDisagree,
): Map<ReportingNode, number> {
  const votes = new Map<ReportingNode, number>();
  const vote = (subject: ReportingNode | undefined, ppm: number): void => {
    if (subject !== undefined && subject !== observer) votes.set(subject, ppm);
  };
  for (const { peer, scorePpm } of observer.state.record.observations ?? []) vote(byName.get(peer), scorePpm);
  observer.reports.forEach((report, peer) => {
    if (!hasEnoughProbes(report)) return;
    const subject = byIdentity.get(peer);
    const peerReport = subject?.reports.get(observer.identity);
    const state = peerReport === undefined ? "unconfirmed" : joinReports(report, peerReport, areApart).state;
    if (state !== "unconfirmed") vote(subject, state === "agreed" ? linkScorePpm(report) : 0);
  });
  for (const [peer, work] of observer.workSuccessPpm) {
    const subject = byIdentity.get(peer);
    const link = subject === undefined ? undefined : votes.get(subject);
    vote(subject, link === undefined ? work : Math.floor((link + work) / 2));
  }
  return votes;
}

/** Returns the score that a node signs for a peer when it stops probing it, or undefined if it sent too few probes. */
export function peerScoreFromReport(report: SignedLinkReport): number | undefined {
  return hasEnoughProbes(report) ? linkScorePpm(report) : undefined;
}

function linkScorePpm(report: SignedLinkReport): number {
  return Math.floor(
    (REPLY_SHARE_WEIGHT * sharePpm(report.received, report.sent) + UPTIME_WEIGHT * uptimePpm(report)) /
      (REPLY_SHARE_WEIGHT + UPTIME_WEIGHT),
  );
}

/**
 * Returns the share (in ppm) of the report's 16-probe chunks that have at least one reply. A report without chunks gets
 * 100 % if it has any reply, and otherwise 0.
 */
function uptimePpm({ outgoing, received }: SignedLinkReport): number {
  if (outgoing === undefined) return received > 0 ? PPM : 0;
  return sharePpm(countNonEmptyChunks(outgoing), outgoing.lastChunk - outgoing.firstChunk + 1);
}

function workSuccessByPeer({ workOutcomes = [] }: NodeState, identityOf: (key: string) => string): Map<string, number> {
  const counts = new Map<string, { ran: number; all: number }>();
  for (const { peerKey, ran, failed } of workOutcomes) {
    const before = counts.get(identityOf(peerKey)) ?? { ran: 0, all: 0 };
    counts.set(identityOf(peerKey), { ran: before.ran + ran, all: before.all + ran + failed });
  }
  return new Map([...counts].map(([peer, { ran, all }]) => [peer, sharePpm(ran, all)]));
}

/** Returns the lower median, so that a tie counts against the node. Returns undefined without a quorum. */
function median(votes: Votes, quorum: number): number | undefined {
  if (votes.size < quorum) return undefined;
  return [...votes.values()].sort((a, b) => a - b)[Math.ceil(votes.size / 2) - 1];
}

function hasEnoughProbes({ sent }: SignedLinkReport): boolean {
  return sent >= MIN_PROBES_TO_VOTE;
}

/** The result is exact, because counts below 2^32 keep the product below 2^53. */
function sharePpm(part: number, whole: number): number {
  return Math.floor((part * PPM) / whole);
}

/** Reputations are computed from these records and nothing else. */
export interface TrustedRecords {
  states: readonly Verified<NodeState>[];
  rotations: readonly Rotation[];
  /** The version of the scoring rules. The default is the current one. */
  rules?: number;
}

/** Collects the states and key rotations of the trusted nodes. */
export function trustedRecords(views: readonly NodeView[]): TrustedRecords {
  const trusted = views.filter(({ trust, state }) => isTrusted(trust) && state !== undefined);
  return {
    states: trusted.flatMap(({ state }) => (state === undefined ? [] : [state])),
    rotations: trusted.flatMap(({ rotations }) => rotations ?? []),
  };
}

/** Computes the reputations. A node that rotated its key keeps what was observed under its old key. */
export function reputationsFrom({ states, rotations, rules = SCORING_RULES_VERSION }: TrustedRecords): Reputations {
  const formerKeys = rotations.map(({ oldKey }) => oldKey);
  return reputationsOf(states, { identityOf: createFirstKeyLookup(rotations), formerKeys, rules });
}

export function reputationOf({ scorePpm, pairScorePpm, observers }: ScoredNode): Reputation | undefined {
  const ppm = scorePpm ?? pairScorePpm;
  return ppm === undefined ? undefined : { score: ppm / PPM, observers };
}

/**
 * Returns copies of the views with the given scores and uptimes, and discards earlier ones. A dead node gets no score,
 * because its peers' votes date from when it was alive.
 */
export function withReputations(views: readonly NodeView[], { nodes }: Reputations): NodeView[] {
  const byKey = new Map(nodes.map((node) => [node.key, node]));
  return views.map((original) => {
    const { reputation: _reputation, uptime: _uptime, ...view } = original;
    const scored = isTrusted(view.trust) && view.state !== undefined ? byKey.get(view.state.key.hex) : undefined;
    if (scored === undefined) return view;
    const reputation = view.alive === false ? undefined : reputationOf(scored);
    const rated = reputation === undefined ? view : { reputation, ...view };
    return scored.uptime === undefined ? rated : { uptime: scored.uptime, ...rated };
  });
}
