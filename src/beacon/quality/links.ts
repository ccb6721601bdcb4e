/**
 * The links of a cluster as a reader may believe them: for each pair of believed nodes the two signed halves, joined.
 * Pure. Not who is believed (registry.ts), and not how halves are compared (join.ts).
 *
 *   halves that count?  none probes ──▶ both coordinates? ──▶ estimated │ unknown
 *                       one half    ──▶ unconfirmed
 *                       two halves  ──▶ joinHalves: agreed │ disputed (reason) │ unconfirmed
 *
 * A half counts where the state that carries it is verified, believed and within its validity, where it names the whole
 * key of the peer's own verified record, and where its window ended within that validity, so that no end goes on
 * showing a good hour of long ago. Values of a link are the worse of the two ends' words: no end makes a link look
 * better than the other one says. docs/explain/measurements.md says what none of this can find out.
 */
import { type TestedLink, testOf } from "./capacity.js";
import { signedDistanceUs } from "./coordinate.js";
import { type DisputeReason, isAccusation, type JoinedLink, type JoinedLoss, joinHalves } from "./join.js";
import { isCurrent, isTrusted, type NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../omit-undefined.js";
import { type Coordinate, DEFAULT_SKEW_MS, type LinkPresent, type SignedLinkHalf } from "../records/record.js";

export const LINK_STATES = ["agreed", "disputed", "unconfirmed", "estimated", "unknown"] as const;
export type LinkState = (typeof LINK_STATES)[number];

export interface LinkNode {
  name: string;
  /** Lower-case hex of the whole key. */
  publicKey: string;
}

/** What one end signed. An end that only reflects has `sent` 0, no `loss`, and stands here for its exchanges. */
export interface LinkEnd {
  half: SignedLinkHalf;
  /** Since the end of its window, by the reader's clock; negative where the node's clock runs ahead. */
  ageMs: number;
  loss?: ProbeLoss;
  /** Of this end's probes, what the exchanges of both ends show. */
  joined?: JoinedLoss;
}

/** Each value is the worse of the two ends'. */
export interface LinkValues {
  /** Absent while no probe is answered in time to be read, and where nobody probes. */
  rtt?: { p50Us: number; p95Us: number };
  jitterUs?: number;
  /** The round-trip loss ratio is 1 when no probe was answered. */
  lossRatio?: number;
  /** The loss of packets from a to b, and from b to a. Absent if the direction of the loss is not known. */
  aToBLossRatio?: number;
  bToALossRatio?: number;
}

/** Its own values are the present ones (present.ts). */
export interface LinkView extends LinkValues {
  a: LinkNode;
  b: LinkNode;
  state: LinkState;
  /** Only of a disputed link. */
  reason?: DisputeReason;
  /** Whose probes are behind it; absent where nobody probes. */
  probedBy?: "both" | "a" | "b";
  fromA?: LinkEnd;
  fromB?: LinkEnd;
  /** The values over the whole windows of the two halves. Absent if nobody probes. */
  fiveMinutes?: LinkValues;
  /** One of its hosts does not answer (diagnosis/unanswered.ts). */
  isUnanswered?: true;
  /** From the two signed coordinates, also beside a measurement. It never stands in for one that got no answer. */
  estimateUs?: number;
  /** What a can send to b, and b to a, by the last tests. */
  aToBTest?: TestedLink;
  bToATest?: TestedLink;
  /** Of the older half that counts; of the older state for an estimate. */
  ageMs?: number;
}

/** Every pair once, `a` the earlier in `views`: N believed nodes have N(N-1)/2. `nowMs` is Unix time. */
export function linksOf(views: readonly NodeView[], nowMs: number): LinkView[] {
  const speakers = speakersOf(views, nowMs);
  return speakers.flatMap((a, i) => speakers.slice(i + 1).map((b) => linkOf(a, b)));
}

/** The links of one node to all others, it being `a`. None where it is not believed. */
export function linksOfNode(node: NodeView, views: readonly NodeView[], nowMs: number): LinkView[] {
  const speakers = speakersOf(views, nowMs);
  const a = speakers.find((speaker) => speaker.view === node);
  return a === undefined ? [] : speakers.filter((speaker) => speaker !== a).map((b) => linkOf(a, b));
}

/** Those that are probed, each once. Their number grows with the cluster, not with its square. */
export function measuredLinks(views: readonly NodeView[], nowMs: number): LinkView[] {
  return measuredBetween(speakersOf(views, nowMs));
}

/** Between how many pairs of nodes there can be a link; with `node`, those that it is in. */
export function countPairs(views: readonly NodeView[], node?: NodeView): number {
  const believed = views.filter((view) => keyOf(view) !== undefined);
  if (node === undefined) return (believed.length * (believed.length - 1)) / 2;
  return believed.includes(node) ? believed.length - 1 : 0;
}

function measuredBetween(speakers: readonly Speaker[]): LinkView[] {
  const places = new Map(speakers.flatMap(({ node, isTwin }, place) => (isTwin ? [] : [[node.publicKey, place]])));
  const links: LinkView[] = [];
  speakers.forEach((speaker, own) => {
    for (const peer of speaker.halves.keys()) {
      const place = places.get(peer) ?? -1;
      const other = speakers[place];
      // If both ends have a half, the earlier one has made the link.
      if (other === undefined || (place < own && other.halves.has(speaker.node.publicKey))) continue;
      links.push(own < place ? linkOf(speaker, other) : linkOf(other, speaker));
    }
  });
  return links.filter(({ probedBy }) => probedBy !== undefined);
}

/** By node name: of how many of its links one end does not tell the truth. Only believed nodes stand in it. */
export function disputedLinks(views: readonly NodeView[], nowMs: number): Map<string, number> {
  const speakers = speakersOf(views, nowMs);
  const counts = new Map(speakers.map(({ node }) => [node.name, 0]));
  for (const { a, b, reason } of measuredBetween(speakers)) {
    if (isAccusation(reason)) for (const { name } of [a, b]) counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return counts;
}

interface Speaker {
  view: NodeView;
  node: LinkNode;
  /** By the peer's key. */
  halves: ReadonlyMap<string, LinkEnd>;
  coordinate?: Coordinate | undefined;
  /** Infinite without one that counts. */
  stateAgeMs: number;
  tests: Parameters<typeof testOf>[0];
  /** Another node with its key signed later: no half about that key is about this one. */
  isTwin: boolean;
}

/**
 * Of two nodes with one key, as after a copy of a state folder, the one that signed last has its links: the other has
 * stepped down (duplicate-key-guard.ts).
 */
function speakersOf(views: readonly NodeView[], nowMs: number): Speaker[] {
  const speakers = views.flatMap((view) => speakerOf(view, nowMs) ?? []);
  const holders = new Map<string, Speaker>();
  for (const speaker of speakers) {
    const { publicKey } = speaker.node;
    const holder = holders.get(publicKey);
    if (holder === undefined || speaker.stateAgeMs < holder.stateAgeMs) holders.set(publicKey, speaker);
  }
  for (const speaker of speakers) {
    speaker.isTwin = holders.get(speaker.node.publicKey) !== speaker;
    if (speaker.isTwin) speaker.halves = new Map();
  }
  return speakers;
}

/** Undefined for a node that is not believed. */
function keyOf({ trust, beacon, state }: NodeView): string | undefined {
  return isTrusted(trust) ? (beacon?.key.hex ?? state?.key.hex) : undefined;
}

function speakerOf(view: NodeView, nowMs: number): Speaker | undefined {
  const publicKey = keyOf(view);
  if (publicKey === undefined) return undefined;
  const speaker: Speaker = {
    view,
    node: { name: view.name, publicKey },
    halves: new Map(),
    stateAgeMs: Number.POSITIVE_INFINITY,
    isTwin: false,
    tests: { node: view.name, issuedAtMs: 0 },
  };
  const state = view.state?.key.hex === publicKey ? view.state.record : undefined;
  // Nobody measures by a node that is gone: what it signed last is not how its links are now.
  const isGone =
    view.alive === false ||
    view.fault?.what === "sidecar-down" ||
    (view.fault?.what === "no-answer" && !isCurrent(view));
  if (state === undefined || isGone || nowMs - state.issuedAtMs > state.validityMs) return speaker;
  const halves = new Map<string, LinkEnd>();
  for (const half of state.links ?? []) {
    const ageMs = nowMs - half.endMs;
    if (ageMs > state.validityMs || ageMs < -DEFAULT_SKEW_MS) continue;
    const other = halves.get(half.peerKey);
    if (other === undefined || half.endMs > other.half.endMs) halves.set(half.peerKey, { half, ageMs });
  }
  speaker.halves = halves;
  speaker.tests = state;
  speaker.stateAgeMs = nowMs - state.issuedAtMs;
  speaker.coordinate = state.coordinate;
  return speaker;
}

function linkOf(a: Speaker, b: Speaker): LinkView {
  const link: LinkView = { a: a.node, b: b.node, state: "unknown" };
  const ofA = halfAbout(b, a);
  const ofB = halfAbout(a, b);
  const joined: JoinedLink =
    ofA === undefined || ofB === undefined ? { state: "unconfirmed" } : joinHalves(ofA.half, ofB.half);
  if (ofA !== undefined) link.fromA = withLoss(ofA, joined.fromA);
  if (ofB !== undefined) link.fromB = withLoss(ofB, joined.fromB);
  const estimateUs =
    a.coordinate === undefined || b.coordinate === undefined ? undefined : signedDistanceUs(a.coordinate, b.coordinate);
  if (estimateUs !== undefined) link.estimateUs = estimateUs;

  const aToBTest = testOf(a.tests, b.tests);
  const bToATest = testOf(b.tests, a.tests);
  if (aToBTest !== undefined) link.aToBTest = aToBTest;
  if (bToATest !== undefined) link.bToATest = bToATest;

  const aProbes = link.fromA?.loss !== undefined;
  const bProbes = link.fromB?.loss !== undefined;
  if (!aProbes && !bProbes) {
    if (estimateUs === undefined) return link;
    return Object.assign(link, { state: "estimated", ageMs: Math.max(a.stateAgeMs, b.stateAgeMs) });
  }
  link.probedBy = aProbes && bProbes ? "both" : aProbes ? "a" : "b";
  link.state = joined.state;
  if (joined.reason !== undefined) link.reason = joined.reason;
  link.fiveMinutes = worseOf(link.fromA, link.fromB);
  link.ageMs = Math.max(link.fromA?.ageMs ?? -Infinity, link.fromB?.ageMs ?? -Infinity);
  return Object.assign(link, presentValues(link.fromA, link.fromB, link.fiveMinutes));
}

/** The state for people and policies. Round trips that are apart are no dispute: the ends looked at other moments. */
export function plainState({ state, reason, fromA, fromB }: LinkView): Pick<LinkView, "state" | "reason"> {
  if (reason === undefined) return { state };
  if (isAccusation(reason)) return { state, reason };
  return { state: (fromA?.joined?.compared ?? 0) + (fromB?.joined?.compared ?? 0) > 0 ? "agreed" : "unconfirmed" };
}

function presentValues(fromA: LinkEnd | undefined, fromB: LinkEnd | undefined, fiveMinutes: LinkValues): LinkValues {
  const [a, b] = [presentOfEnd(fromA, fromB), presentOfEnd(fromB, fromA)];
  const lossRatio = larger(a?.lossRatio, b?.lossRatio) ?? 0;
  const p50Us = larger(a?.rtt?.p50Us, b?.rtt?.p50Us);
  const p95Us = larger(a?.rtt?.p95Us, b?.rtt?.p95Us);
  // The other end's round trips can be from before the silence.
  const isTimed = lossRatio < 1 && p50Us !== undefined && p95Us !== undefined;
  const aToB = (a?.direction?.forwardLost ?? 0) + (b?.direction?.backwardLost ?? 0);
  const bToA = (a?.direction?.backwardLost ?? 0) + (b?.direction?.forwardLost ?? 0);
  const ways =
    aToB + bToA > 0
      ? divided(lossRatio, aToB, bToA)
      : lossRatio === fiveMinutes.lossRatio
        ? fiveMinutes
        : divided(lossRatio, fiveMinutes.aToBLossRatio ?? 0, fiveMinutes.bToALossRatio ?? 0);
  return omitUndefined({
    rtt: isTimed ? { p50Us, p95Us } : undefined,
    jitterUs: lossRatio < 1 ? larger(a?.jitterUs, b?.jitterUs) : undefined,
    lossRatio,
    aToBLossRatio: ways.aToBLossRatio,
    bToALossRatio: ways.bToALossRatio,
  });
}

/** Divides the loss of round trips between the two directions, in the proportion of `aToB` to `bToA`. */
function divided(lossRatio: number, aToB: number, bToA: number): LinkValues {
  if (lossRatio === 0) return { aToBLossRatio: 0, bToALossRatio: 0 };
  if (lossRatio === 1 || aToB + bToA === 0) return {};
  const way = (part: number): number => 1 - (1 - lossRatio) ** (part / (aToB + bToA));
  return { aToBLossRatio: way(aToB), bToALossRatio: way(bToA) };
}

/** An end of release 0.2 signs no present values. Its lasting faults stand in, and else its five minutes. */
function presentOfEnd(end: LinkEnd | undefined, other: LinkEnd | undefined): LinkPresent | undefined {
  if (end?.loss === undefined) return undefined;
  const { present, faults = [], startMs, rtt, jitterUs } = end.half;
  if (present !== undefined) return present;
  const lasting = faults.filter(({ untilMs }) => untilMs === undefined);
  const isOutdated = lasting.length === 0 && faults.some(({ untilMs = 0 }) => untilMs > startMs);
  if (isOutdated && other?.half.present !== undefined) return undefined;
  if (lasting.some(({ what }) => what === "no-answer")) return { lossRatio: 1 };
  const slowUs = lasting.find(({ what }) => what === "slow")?.rttUs;
  return omitUndefined({
    lossRatio: lasting.find(({ what }) => what === "loss")?.lossRatio ?? end.loss.ratio,
    rtt: slowUs === undefined ? rtt : { p50Us: slowUs, p95Us: Math.max(slowUs, rtt?.p95Us ?? 0) },
    jitterUs,
  });
}

/** A half with its key and another name is about a copy of its state folder. */
function halfAbout({ isTwin, node }: Speaker, from: Speaker): LinkEnd | undefined {
  const end = from.halves.get(node.publicKey);
  return !isTwin && end?.half.peer === node.name ? end : undefined;
}

function withLoss({ half, ageMs }: LinkEnd, joined: JoinedLoss | undefined): LinkEnd {
  return omitUndefined({ half, ageMs, loss: probeLoss(half, joined), joined });
}

function worseOf(fromA?: LinkEnd, fromB?: LinkEnd): LinkValues {
  const a = fromA?.half;
  const b = fromB?.half;
  const p50Us = larger(a?.rtt?.p50Us, b?.rtt?.p50Us);
  const p95Us = larger(a?.rtt?.p95Us, b?.rtt?.p95Us);
  const lossRatio = larger(fromA?.loss?.ratio, fromB?.loss?.ratio);
  const aToB = larger(fromA?.loss?.out, fromB?.loss?.back);
  const bToA = larger(fromA?.loss?.back, fromB?.loss?.out);
  // One end may have lost much and not know where, and the other, with a few probes of its own, nothing.
  const isExplained = explains(1 - (1 - (aToB ?? 0)) * (1 - (bToA ?? 0)), lossRatio ?? 0);
  return omitUndefined({
    rtt: p50Us === undefined || p95Us === undefined ? undefined : { p50Us, p95Us },
    jitterUs: larger(a?.jitterUs, b?.jitterUs),
    lossRatio,
    aToBLossRatio: isExplained ? aToB : undefined,
    bToALossRatio: isExplained ? bToA : undefined,
  });
}

function larger(x: number | undefined, y: number | undefined): number | undefined {
  return x === undefined || y === undefined ? (x ?? y) : Math.max(x, y);
}

/**
 * Loss of one end's probing, as far as anybody can say in which direction. Pure; ratios 0..1.
 *
 * Two sources say how loss divides: the reflector's own sequence (the end's word, over its window) and the exchanges of
 * both ends (joined, over the chunks that both cover). The one that explains more loss is used, so that an end that
 * leaves lost probes out of its counts is held to its own exchanges. Loss beyond what the source explains is divided
 * alike, up to as much again; a source that explains less than that is about another time, and no direction is said.
 */
export interface ProbeLoss {
  /** Of probes that came back in time, all others. */
  ratio: number;
  /** Of the packets to the reflector, and of its answers. Absent where nobody can tell. */
  out?: number;
  back?: number;
}

const MAX_STRETCH = 2;

/**
 * Whether loss by direction that comes to `explained` can stand beside a loss of `ratio`: one that is of fewer probes,
 * or of others, often cannot.
 */
export function explains(explained: number, ratio: number): boolean {
  return ratio <= explained * MAX_STRETCH;
}

/** Absent for an end that does not probe. */
export function probeLoss(half: SignedLinkHalf, joined?: JoinedLoss): ProbeLoss | undefined {
  if (half.sent === 0) return undefined;
  const claimed = (half.sent - half.received) / half.sent;
  const own = ownSplit(half);
  const shown = joined === undefined ? NO_LOSS : splitOf(joined, joined.sent);
  const split = own.out + own.back > shown.out + shown.back ? own : shown;
  const explained = split.out + split.back;
  const ratio = Math.max(claimed, explained);
  if (ratio === 0) return { ratio, out: 0, back: 0 };
  if (!explains(explained, ratio)) return { ratio };
  const stretch = ratio / explained;
  const out = Math.min(1, split.out * stretch);
  // Only what arrived was answered.
  return out < 1 ? { ratio, out, back: Math.min(1, (split.back * stretch) / (1 - out)) } : { ratio, out };
}

interface Split {
  /** Both of the probes sent. */
  out: number;
  back: number;
}
const NO_LOSS: Split = { out: 0, back: 0 };

/** More lost by direction than lost at all is no division of it. */
function ownSplit({ sent, received, direction }: SignedLinkHalf): Split {
  if (direction === undefined || direction.forwardLost + direction.backwardLost > sent - received) return NO_LOSS;
  return splitOf(direction, sent);
}

function splitOf(lost: { forwardLost: number; backwardLost: number }, sent: number): Split {
  return sent === 0 ? NO_LOSS : { out: lost.forwardLost / sent, back: lost.backwardLost / sent };
}
