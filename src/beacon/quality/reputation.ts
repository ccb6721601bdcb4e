/**
 * What the others observed of each node, as one score. Pure: of verified states and nothing else, no clock, so that
 * the same records give the same result on any machine. Integers only, in millionths (ppm), and sorted by key.
 *
 *   links, earlier observations, work ──▶ a vote of each observer that is drawn for the node (draw.ts) ──▶ lower median
 *       ──▶ in a small cluster without observers whose own score is low ──▶ lower median again
 *
 * The vote on a link is (3 × answered probes + 1 × chunks of probes with an answer) / 4 if the two ends agree on it,
 * and 0 if they contradict each other. If nothing could be compared, as in a link's first minutes, it has none.
 * docs/explain/reputation.md says what colluders can do to it. Which records are believed is the caller's.
 */
import type { Verified } from "../records/envelope.js";
import { isDrawn, OBSERVERS } from "./draw.js";
import { countFilled } from "./exchange.js";
import { joinHalves, rttsApart } from "./join.js";
import { compareOrder, DEFAULT_SKEW_MS, type NodeState, type SignedLinkHalf } from "../records/record.js";
import { isTrusted, type NodeView } from "../trust/node-view.js";
import type { Rotation } from "../records/rotation.js";
import { lineageOf } from "../trust/rotation-chain.js";

const PPM = 1_000_000;
/** An end that has sent fewer has not observed anything yet. */
const MIN_PROBES = 10;
/** With two observers one liar decides. */
const MIN_OBSERVERS = 3;
/** Below it an observer's own score takes its vote, where enough others are left. */
const STANDING_PPM = PPM / 2;
const PROBE_WEIGHT = 3;
const UPTIME_WEIGHT = 1;

export interface ReputationOptions {
  /**
   * The lasting identity behind a key; a rotated key keeps the one of the first. The key itself unless told otherwise.
   */
  identityOf?: (key: string) => string;
  /** The version of the rules. */
  rules?: number;
}

/**
 * The version of the rules in force. By version 1, that of the first release, a link counted as 0 too if the ends'
 * round trips differed by more than 1 ms and 20 %.
 */
export const RULES = 2;
const APART: Partial<Record<number, typeof rttsApart>> = {
  1: (a, b) => rttsApart(a, b, { toleranceUs: 1_000, leastAnswers: 0 }),
};

export interface ScoredNode {
  identity: string;
  /** Lower-case hex of the key that signed its record. */
  key: string;
  node: string;
  /** Absent while too few observe it. */
  scorePpm?: number;
  /** Whose votes the score is; without a score, whose votes there are. */
  observers: number;
}

export interface Reputations {
  /** Lower-case hex SHA-256 of the records, sorted. */
  records: readonly string[];
  /** Nodes that observe at all. */
  observing: number;
  /** So many votes make a score. */
  quorum: number;
  /** Sorted by identity. */
  nodes: readonly ScoredNode[];
}

interface Speaker {
  identity: string;
  state: Verified<NodeState>;
  /** By the peer's identity. */
  halves: ReadonlyMap<string, SignedLinkHalf>;
  /** By the identity of each node that it placed work on: the share that ran. */
  works: ReadonlyMap<string, number>;
}
/** By the observer's identity. */
type Votes = ReadonlyMap<string, number>;

export function reputationsOf(states: readonly Verified<NodeState>[], options: ReputationOptions = {}): Reputations {
  const { identityOf = (key) => key, rules = RULES } = options;
  const areApart = APART[rules] ?? (() => false);
  const speakers = speakersOf(states, identityOf);
  const byIdentity = new Map(speakers.map((speaker) => [speaker.identity, speaker]));
  const byName = new Map(speakers.map((speaker) => [speaker.state.record.node, speaker]));
  const votesOn = new Map(speakers.map(({ identity }) => [identity, new Map<string, number>()]));
  let observing = 0;
  for (const observer of speakers) {
    const votes = votesBy(observer, byIdentity, byName, areApart);
    if (votes.size > 0) observing += 1;
    for (const [{ identity, state }, vote] of votes) {
      if (isDrawn(observer.state.record.node, state.record.node, state.record.draws?.[0], speakers.length))
        votesOn.get(identity)?.set(observer.identity, vote);
    }
  }
  const isSmall = speakers.length <= OBSERVERS + 1;
  const quorum = isSmall ? Math.max(MIN_OBSERVERS, 2 * Math.floor(observing / 3) + 1) : OBSERVERS / 2;
  const first = new Map([...votesOn].map(([subject, votes]) => [subject, median(votes, quorum)]));
  const nodes = speakers.map(({ identity, state }): ScoredNode => {
    const all: Votes = votesOn.get(identity) ?? new Map<string, number>();
    const standing = new Map([...all].filter(([observer]) => (first.get(observer) ?? PPM) >= STANDING_PPM));
    const counted = isSmall && standing.size >= quorum ? standing : all;
    const scorePpm = median(counted, quorum);
    const known = { identity, key: state.key.hex, node: state.record.node, observers: counted.size };
    return scorePpm === undefined ? known : { ...known, scorePpm };
  });
  return { records: states.map(({ hash }) => hash).sort(), observing, quorum, nodes };
}

/**
 * One for each identity, its newest; none for a key that speaks for two nodes, since nobody can tell which was
 * observed.
 */
function speakersOf(states: readonly Verified<NodeState>[], identityOf: (key: string) => string): Speaker[] {
  const byIdentity = new Map<string, Verified<NodeState>[]>();
  for (const state of states) {
    const identity = identityOf(state.key.hex);
    byIdentity.set(identity, [...(byIdentity.get(identity) ?? []), state]);
  }
  return [...byIdentity]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([identity, own]) => {
      const [state] = own.sort((a, b) => compareOrder(b.record, a.record) || (a.hash < b.hash ? -1 : 1));
      if (state === undefined || own.some(({ record }) => record.node !== state.record.node)) return [];
      return [
        {
          identity,
          state,
          halves: halvesOf(state.record, identity, identityOf),
          works: worksOf(state.record, identityOf),
        },
      ];
    });
}

/** Of two about one peer the newer. What ended long before the record was signed, or after it, says nothing. */
function halvesOf(
  { links = [], issuedAtMs, validityMs }: NodeState,
  self: string,
  identityOf: (key: string) => string,
): Map<string, SignedLinkHalf> {
  const halves = new Map<string, SignedLinkHalf>();
  for (const half of links) {
    const peer = identityOf(half.peerKey);
    const ageMs = issuedAtMs - half.endMs;
    if (peer === self || ageMs > validityMs || ageMs < -DEFAULT_SKEW_MS) continue;
    const other = halves.get(peer);
    if (other === undefined || half.endMs > other.endMs) halves.set(peer, half);
  }
  return halves;
}

/**
 * One vote on each other node that the observer knows: a link that was compared comes before an observation, and work
 * is half of it.
 */
function votesBy(
  observer: Speaker,
  byIdentity: ReadonlyMap<string, Speaker>,
  byName: ReadonlyMap<string, Speaker>,
  areApart: typeof rttsApart,
): Map<Speaker, number> {
  const votes = new Map<Speaker, number>();
  const vote = (subject: Speaker | undefined, ppm: number): void => {
    if (subject !== undefined && subject !== observer) votes.set(subject, ppm);
  };
  for (const { peer, scorePpm } of observer.state.record.observations ?? []) vote(byName.get(peer), scorePpm);
  observer.halves.forEach((half, peer) => {
    if (!hasProbed(half)) return;
    const subject = byIdentity.get(peer);
    const answer = subject?.halves.get(observer.identity);
    const state = answer === undefined ? "unconfirmed" : joinHalves(half, answer, areApart).state;
    if (state !== "unconfirmed") vote(subject, state === "agreed" ? measuredBy(half) : 0);
  });
  for (const [peer, work] of observer.works) {
    const subject = byIdentity.get(peer);
    const link = subject === undefined ? undefined : votes.get(subject);
    vote(subject, link === undefined ? work : Math.floor((link + work) / 2));
  }
  return votes;
}

/** What a node measured, and signs when it goes on to other peers. Undefined if it sent too few probes. */
export function observationOf(half: SignedLinkHalf): number | undefined {
  return hasProbed(half) ? measuredBy(half) : undefined;
}

function measuredBy(half: SignedLinkHalf): number {
  return Math.floor(
    (PROBE_WEIGHT * share(half.received, half.sent) + UPTIME_WEIGHT * uptime(half)) / (PROBE_WEIGHT + UPTIME_WEIGHT),
  );
}

/**
 * Of the observer's chunks of 16 probes, those in which the subject answered at all; without chunks, of its one window.
 */
function uptime({ outgoing, received }: SignedLinkHalf): number {
  if (outgoing === undefined) return received > 0 ? PPM : 0;
  return share(countFilled(outgoing), outgoing.lastChunk - outgoing.firstChunk + 1);
}

function worksOf({ workOutcomes = [] }: NodeState, identityOf: (key: string) => string): Map<string, number> {
  const counts = new Map<string, { ran: number; all: number }>();
  for (const { peerKey, ran, failed } of workOutcomes) {
    const before = counts.get(identityOf(peerKey)) ?? { ran: 0, all: 0 };
    counts.set(identityOf(peerKey), { ran: before.ran + ran, all: before.all + ran + failed });
  }
  return new Map([...counts].map(([peer, { ran, all }]) => [peer, share(ran, all)]));
}

/** Of an even number the lower one: a tie speaks against the node. */
function median(votes: Votes, quorum: number): number | undefined {
  if (votes.size < quorum) return undefined;
  return [...votes.values()].sort((a, b) => a - b)[Math.ceil(votes.size / 2) - 1];
}

function hasProbed({ sent }: SignedLinkHalf): boolean {
  return sent >= MIN_PROBES;
}

/** Exact: counts are below 2^32, so that the product stays below 2^53. */
function share(part: number, whole: number): number {
  return Math.floor((part * PPM) / whole);
}

/** The whole input of a reader's scores. */
export interface TrustedRecords {
  states: readonly Verified<NodeState>[];
  rotations: readonly Rotation[];
  /** By which they were scored. Default: the rules in force. */
  rules?: number;
}

/** What the nodes signed that this reader believes. */
export function trustedRecords(views: readonly NodeView[]): TrustedRecords {
  const believed = views.filter(({ trust, state }) => isTrusted(trust) && state !== undefined);
  return {
    states: believed.flatMap(({ state }) => (state === undefined ? [] : [state])),
    rotations: believed.flatMap(({ rotations }) => rotations ?? []),
  };
}

/** The last ones, because a sidecar computes them for each listing, mostly from the same records. */
let latest: { records: string; reputations: Reputations } | undefined;

/** A node that rotated its key keeps what was observed of it under the old one. */
export function reputationsFrom({ states, rotations, rules = RULES }: TrustedRecords): Reputations {
  const records = [
    rules,
    ...states.map(({ hash }) => hash),
    ...rotations.map(({ oldKey, newKey }) => oldKey + newKey),
  ].join();
  if (latest?.records !== records)
    latest = { records, reputations: reputationsOf(states, { identityOf: lineageOf(rotations), rules }) };
  return latest.reputations;
}

/** New views, each with its score or without one; a score from elsewhere does not stay. */
export function withReputations(views: readonly NodeView[], { nodes }: Reputations): NodeView[] {
  const byKey = new Map(nodes.map((node) => [node.key, node]));
  return views.map((shown) => {
    const { reputation: _elsewhere, ...view } = shown;
    const scored = isTrusted(view.trust) && view.state !== undefined ? byKey.get(view.state.key.hex) : undefined;
    if (scored?.scorePpm === undefined) return view;
    return { reputation: { score: scored.scorePpm / 1_000_000, observers: scored.observers }, ...view };
  });
}
