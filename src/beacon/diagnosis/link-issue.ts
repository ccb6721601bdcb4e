/** What is wrong with one link, by what its two ends signed. The same for the page, the commands and the alerts. Pure. */
import { isAccusation } from "../quality/join.js";
import type { LinkEnd, LinkNode, LinkView } from "../quality/links.js";
import type { LinkFault } from "../records/record.js";
import { type CoarseKind, coarseKindOf, compareKinds, type FindingKind, type Level, MEANINGS } from "./kinds.js";

export interface LinkIssue extends Omit<LinkFault, "what" | "sinceMs"> {
  kind: FindingKind;
  level: Level;
  what: CoarseKind;
  /** The direction that is worse. If it is not known: the end that probes first. */
  from: LinkNode;
  to: LinkNode;
  /** 0..1. */
  lossRatio: number;
  /** Unix milliseconds. Absent if neither end signs it. */
  sinceMs?: number;
  /** The ends that sign a fault of the link, by name, each with the level of its worst one. */
  signers: readonly { node: string; level: Level }[];
}

/** A fault as one end signs it. */
type Claim = Partial<Omit<LinkFault, "what">> & Pick<LinkIssue, "kind" | "level">;

export interface TroubleOptions {
  /** The link's usual round trip, for ends of the first release, which do not judge. */
  usualUs?: number | undefined;
  /** A fault that ended later counts as if it lasted, since it comes and goes. Silence is over with the first reply. */
  badAfterMs?: number | undefined;
  /** Whether the node's sidecar has run since that time. If it has, and TCP passes, something blocks its probes. */
  hasRunSince?: (node: string, sinceMs: number) => boolean;
}

/** TCP needs about twice as long for a transfer with this loss. */
const LOSS_RATIO = 0.02;
/** A round trip is slow if it takes so many times as long as usually, and so much longer that people notice. */
const SLOW_FACTOR = 2;
const SLOW_US = 10_000;

export function isLossy(lossRatio: number): boolean {
  return lossRatio >= LOSS_RATIO;
}

export function isSlow(rttUs: number, usualUs: number): boolean {
  return rttUs >= SLOW_FACTOR * usualUs && rttUs - usualUs >= SLOW_US;
}

/** Judges a link by the faults that its ends sign, or by its five-minute values if neither end reports faults. */
export function troubleOf(link: LinkView, options: TroubleOptions = {}): LinkIssue | undefined {
  const { a, b, fromA, fromB, rtt, lossRatio = 0, aToBLossRatio = 0, bToALossRatio = 0, probedBy } = link;
  if (probedBy === undefined) return undefined;
  const isJudged = fromA?.half.faults !== undefined || fromB?.half.faults !== undefined;
  const claims = [
    ...[worstClaim(fromA, b, options), worstClaim(fromB, a, options)].flatMap((claim, i) =>
      claim === undefined ? [] : [{ node: (i === 0 ? a : b).name, claim }],
    ),
    // What is computed from both halves has the signatures of both.
    ...[isJudged ? undefined : claimByValues(link, options.usualUs), disputeOf(link)].flatMap((claim) =>
      claim === undefined ? [] : [a, b].map(({ name }) => ({ node: name, claim })),
    ),
  ].sort((x, y) => compareKinds(x.claim, y.claim) || (x.claim.sinceMs ?? 0) - (y.claim.sinceMs ?? 0));
  const [worst] = claims;
  if (worst === undefined) return undefined;
  const isBack =
    worst.claim.kind === "host-stalled"
      ? worst.node === b.name
      : aToBLossRatio === bToALossRatio
        ? probedBy === "b"
        : bToALossRatio > aToBLossRatio;
  return {
    what: coarseKindOf(worst.claim.kind),
    ...(isBack ? { from: b, to: a } : { from: a, to: b }),
    lossRatio,
    ...(rtt && { rttUs: rtt.p50Us }),
    ...worst.claim,
    signers: claims.map(({ node, claim }) => ({ node, level: claim.level })),
  };
}

/** A fault that `from` signed of its link with `to`. */
export function troubleSigned({ what, ...fault }: LinkFault, from: LinkNode, to: LinkNode): LinkIssue {
  const { kind, level } = MEANINGS[what];
  const signers = [{ node: from.name, level }];
  return { kind, level, what: coarseKindOf(kind), from, to, lossRatio: 0, ...fault, signers };
}

/** Bad paths explain why the one flow of the steady probes is silent or lossy. */
export function withoutExplained(faults: readonly LinkFault[]): LinkFault[] {
  const paths = faults.filter(({ what }) => MEANINGS[what].kind === "some-paths");
  const isExplained = ({ what, sinceMs, untilMs = Infinity }: LinkFault): boolean =>
    (what === "no-answer" || what === "loss") &&
    paths.some(({ untilMs: endMs = Infinity, ...path }) => endMs > sinceMs && path.sinceMs < untilMs);
  return faults.filter((fault) => !isExplained(fault));
}

function worstClaim(
  end: LinkEnd | undefined,
  peer: LinkNode,
  { badAfterMs = Infinity, hasRunSince }: TroubleOptions,
): Claim | undefined {
  const lasting = (end?.half.faults ?? []).filter(
    ({ what, untilMs, becameUsual }) =>
      untilMs === undefined || (what !== "no-answer" && becameUsual !== true && untilMs > badAfterMs),
  );
  if (lasting.length === 0) return undefined;
  const claims = withoutExplained(lasting).map(({ what, ...fault }): Claim => {
    const isBlocked = fault.tcpPasses === true && hasRunSince?.(peer.name, fault.sinceMs) === true;
    return { ...fault, ...MEANINGS[what], ...(isBlocked && { kind: "probe-port" }) };
  });
  return claims.sort(compareKinds)[0];
}

function claimByValues({ rtt, lossRatio = 0 }: LinkView, usualUs: number | undefined): Claim | undefined {
  if (rtt === undefined && lossRatio === 1) return MEANINGS["no-answer"];
  if (isLossy(lossRatio)) return MEANINGS.loss;
  return rtt && usualUs !== undefined && isSlow(rtt.p50Us, usualUs) ? { ...MEANINGS.slow, usualUs } : undefined;
}

function disputeOf({ reason }: LinkView): Claim | undefined {
  return isAccusation(reason) ? { kind: "disputed", level: "bad" } : undefined;
}

/** Sorts the worst first. */
export function compareTrouble(a: LinkIssue, b: LinkIssue): number {
  return (
    compareKinds(a, b) ||
    (a.packetBytes ?? 0) - (b.packetBytes ?? 0) ||
    b.lossRatio - a.lossRatio ||
    (b.rttUs ?? 0) - (a.rttUs ?? 0) ||
    (a.from.name + a.to.name < b.from.name + b.to.name ? -1 : 1)
  );
}

/** The same for both directions of a link. */
export function pairOf({ from, to }: Pick<LinkIssue, "from" | "to">): string {
  return from.name < to.name ? `${from.name} ${to.name}` : `${to.name} ${from.name}`;
}
