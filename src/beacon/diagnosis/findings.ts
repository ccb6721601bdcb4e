/**
 * The diagnosis: from the faults that the ends of all links sign to findings, each with a kind, a place and a level.
 * Every output takes them from here, through verdict.ts. Pure.
 */
import { isSettled } from "../quality/judged.js";
import type { LinkView } from "../quality/links.js";
import { median } from "../quality/statistics.js";
import type { NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../omit-undefined.js";
import { compareKinds, type FindingKind, type Level, MEANINGS } from "./kinds.js";
import { beginningOf } from "./past.js";
import { type Ends, endsOf, isWitnessed, type LinkEvidence, type Place, placesOf, SCOPES } from "./places.js";
import { compareTrouble, pairOf, type LinkIssue } from "./link-issue.js";

export interface Finding extends Omit<Place, "troubles"> {
  kind: FindingKind;
  level: Level;
  /** Unix milliseconds. */
  sinceMs?: number;
  /** How many faulty links it explains, and the worst of them. A host that is down can have none. */
  links: number;
  worst?: LinkIssue;
  /** The share of the flows that is affected, or of the replies that are late: the median of its links. */
  shareRatio?: number;
  /** What the hosts say of themselves. It changes the advice only. */
  hint?: Hint;
}

export type Hint =
  /** The node's sidecar stood still, or gets too little processor time. */
  | { type: "stalled"; node: string }
  /** The probes arrive, and their replies do not. */
  | { type: "replies-blocked" }
  /** The node gets probes from an address that no node has. */
  | { type: "unknown-sender"; node: string; address: string };

export interface DiagnosisInputs {
  /** The links between the nodes that count. */
  links: readonly LinkView[];
  /** The worst fault of each of those links that has one. */
  troubles: readonly LinkIssue[];
  nodes: ReadonlyMap<string, NodeView>;
}

/** A half must be so much newer than a silence to say whether the probes still arrive. */
const RECEIVING_MS = 10_000;
/** All links of one fault recover within this time. */
const RECOVERY_MS = 90_000;
/** A sidecar that goes on stalling signs that again within this time. */
const STALL_MS = 120_000;

/** Whether both ends have made up their minds. A link with a fault that one end signs is judged in any case. */
export function isDecided(link: LinkView): boolean {
  return isSettled(link) && link.fromA?.half.isUndecided !== true && link.fromB?.half.isUndecided !== true;
}

/** The worst first. */
export function findingsOf(inputs: DiagnosisInputs): Finding[] {
  const { links, troubles, nodes } = inputs;
  if (troubles.length === 0) return [];
  const byPair = new Map(troubles.map((trouble) => [pairOf(trouble), trouble]));
  const placesFor = (faulty: readonly LinkIssue[]): Place[] => {
    const [mildest] = faulty.toSorted(compareKinds).slice(-1);
    if (mildest === undefined) return [];
    // A link names its worst fault only, so a worse one can hide this kind, and a milder one cannot. A silent
    // link shows nothing.
    const others = links.filter(({ a, b }) => {
      const trouble = byPair.get(pairOf({ from: a, to: b }));
      if (trouble === undefined) return true;
      return trouble.kind !== mildest.kind && trouble.kind !== "no-answer" && compareKinds(trouble, mildest) > 0;
    });
    return placesOf(evidenceFor(faulty, others, nodes));
  };
  // Each kind is placed by itself first, so that a fault of the cluster does not hide another one of a host.
  const byKind = [...new Set(troubles.map(({ kind }) => kind))].flatMap((kind) =>
    placesFor(troubles.filter((trouble) => trouble.kind === kind)),
  );
  // A host's links can also be bad in different ways, such as some silent and some lossy.
  const isSingle = ({ scope }: Place): boolean => scope === "link";
  const single = byKind.filter(isSingle).flatMap((place) => place.troubles);
  const mixed = placesFor(single.filter(isBad)).filter(({ scope }) => scope === "host");
  const wide = [...byKind.filter((place) => !isSingle(place)), ...mixed];
  const findings = oneForEachHost(wide, troubles).map((place) => ({ place, finding: findingOf(place, inputs) }));
  // A link is explained by a finding that is at least as bad as the link.
  const explained = new Set(
    findings.flatMap(({ place, finding }) => place.troubles.filter((one) => finding.level === "bad" || !isBad(one))),
  );
  const ofLinks = troubles
    .filter((trouble) => !explained.has(trouble))
    .map((trouble) => findingOf({ scope: "link", nodes: endsOf(trouble), troubles: [trouble] }, inputs));
  return [...findings.map(({ finding }) => finding), ...ofLinks].sort(compareFindings);
}

/** Sorts the worst first: by level, then hosts before the cluster, boundaries and links. */
export function compareFindings(a: Finding, b: Finding): number {
  const rank = ({ scope }: Finding): number => (scope === "host" ? -SCOPES.length : -SCOPES.indexOf(scope));
  return (
    Number(a.level !== "bad") - Number(b.level !== "bad") ||
    rank(a) - rank(b) ||
    b.links - a.links ||
    (a.worst && b.worst ? compareTrouble(a.worst, b.worst) : compareKinds(a, b))
  );
}

function isBad({ level }: LinkIssue): boolean {
  return level === "bad";
}

/** `others`: the links that do not have this fault. */
function evidenceFor(
  faulty: readonly LinkIssue[],
  others: readonly LinkView[],
  nodes: DiagnosisInputs["nodes"],
): LinkEvidence {
  const isDelay = faulty.every(({ kind }) => kind === "slow");
  const sinceMs = faulty.reduce((first, trouble) => Math.min(first, trouble.sinceMs ?? Infinity), Infinity);
  const isScanned = faulty.every(({ kind }) => SCANNED_KINDS.has(kind));
  // A link is evidence only if it could have shown the fault.
  const couldShow = ({ fromA, fromB }: LinkView): boolean =>
    [fromA?.half, fromB?.half].some(
      (half) =>
        half !== undefined &&
        half.sent > 0 &&
        (!isDelay || (half.watchedSinceMs ?? 0) < sinceMs) &&
        (!isScanned || half.scanned !== undefined),
    );
  // After a repair the links recover one by one. The first ones must not clear all but the hosts of the last ones.
  const kinds = new Set(faulty.map(({ kind }) => kind));
  const hasJustRecovered = ({ fromA, fromB }: LinkView): boolean =>
    [fromA?.half, fromB?.half].some((half) =>
      half?.faults?.some(
        ({ what, untilMs = 0 }) =>
          kinds.has(MEANINGS[what].kind) && untilMs > Math.max(sinceMs, half.endMs - RECOVERY_MS),
      ),
    );
  const isGood = (link: LinkView): boolean => isDecided(link) && !hasJustRecovered(link);
  const ends = ({ a, b }: LinkView): Ends => [a.name, b.name];
  // These are the directions in which nothing is probed.
  const unprobed = new Set(
    others.flatMap(({ a, b, probedBy }) =>
      probedBy === "a" ? [`${b.name} ${a.name}`] : probedBy === "b" ? [`${a.name} ${b.name}`] : [],
    ),
  );
  return {
    faulty,
    probes: (node, peer) => !unprobed.has(`${node} ${peer}`),
    good: others.filter((link) => isGood(link) && couldShow(link)).map(ends),
    undecided: others.filter((link) => isSettled(link) && !isGood(link)).map(ends),
    labelsOf: (node) => nodes.get(node)?.state?.record ?? {},
  };
}

/** Only scans find these. */
const SCANNED_KINDS: ReadonlySet<FindingKind> = new Set(["large-packets", "some-paths", "new-flows", "tcp"]);

/** A host keeps its worst place, which then also explains its links that have another fault. */
function oneForEachHost(places: readonly Place[], troubles: readonly LinkIssue[]): Place[] {
  const taken = new Set(places.flatMap(({ scope, troubles: own }) => (scope === "host" ? [] : own)));
  const badLinks = ({ troubles: own }: Place): number => own.filter(isBad).length;
  const hosts = new Map<string | undefined, Place>();
  for (const place of places.filter(({ scope }) => scope === "host").sort((a, b) => badLinks(b) - badLinks(a))) {
    const [node = ""] = place.nodes;
    const more = troubles.filter(
      (one) => endsOf(one).includes(node) && !taken.has(one) && !place.troubles.includes(one),
    );
    if (!hosts.has(node)) hosts.set(node, { ...place, troubles: [...place.troubles, ...more] });
  }
  return [...places.filter(({ scope }) => scope !== "host"), ...hosts.values()];
}

/** The first of the place's troubles has the kind by which the place was found. */
function findingOf({ troubles, ...place }: Place, inputs: DiagnosisInputs): Finding {
  const alike = troubles.filter(({ kind }) => kind === troubles[0]?.kind).sort(compareTrouble);
  const worst = alike[0] as LinkIssue;
  const [node = ""] = place.nodes;
  // One host's word cannot make another host bad.
  const level = place.scope === "host" && !isWitnessed(node, troubles, "bad") ? "degraded" : worst.level;
  const times = alike.flatMap(({ sinceMs }) => sinceMs ?? []);
  const sinceMs = times.length === 0 ? undefined : beginningOf(times);
  const hint = hintOf(place, worst.kind, alike, inputs);
  const isFailed = place.scope === "host" && isFailedInConsul(inputs.nodes.get(node));
  const kind =
    worst.kind === "late-tail" && hint?.type === "stalled"
      ? "host-stalled"
      : worst.kind === "tcp" && isFailed
        ? "consul-port"
        : worst.kind;
  const shareRatio = median(alike.map((trouble) => trouble.shareRatio));
  return omitUndefined({ kind, level, ...place, sinceMs, links: troubles.length, worst, shareRatio, hint });
}

export function isFailedInConsul(view: NodeView | undefined): boolean {
  return view?.fault?.what === "agent-down" || view?.fault?.what === "node-down";
}

function hintOf(
  place: Omit<Place, "troubles">,
  kind: FindingKind,
  troubles: readonly LinkIssue[],
  { links, nodes }: DiagnosisInputs,
): Hint | undefined {
  const sinceMs = troubles[0]?.sinceMs ?? 0;
  if (kind === "probe-port") {
    for (const node of new Set(troubles.flatMap(endsOf))) {
      const address = nodes.get(node)?.state?.record.unknownSender;
      if (address !== undefined) return { type: "unknown-sender", node, address };
    }
    const signers = new Map(troubles.map((trouble) => [pairOf(trouble), trouble.signers.map(({ node }) => node)]));
    const isArriving = links.some(({ a, b, fromA, fromB }) =>
      signers.get(pairOf({ from: a, to: b }))?.some((signer) => {
        const { isReceiving, endMs = 0 } = (signer === a.name ? fromB : fromA)?.half ?? {};
        return isReceiving === true && endMs > sinceMs + RECEIVING_MS;
      }),
    );
    return isArriving ? { type: "replies-blocked" } : undefined;
  }
  if (place.scope !== "host" && place.scope !== "link") return undefined;
  const node = place.nodes.find((name) => {
    const { stalledAtMs = -Infinity, issuedAtMs = 0 } = nodes.get(name)?.state?.record ?? {};
    return stalledAtMs >= Math.max(sinceMs, issuedAtMs - STALL_MS) - STALL_MS;
  });
  return node !== undefined && (kind === "late-tail" || kind === "slow") ? { type: "stalled", node } : undefined;
}
