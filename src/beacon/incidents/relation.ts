/** Decides whether two faults can be the same one, although their diagnosis differs. Pure. */
import { type BoundarySide, isWithinOneSide } from "../diagnosis/boundaries.js";
import { isAboutClock } from "../diagnosis/causes/clocks.js";
import type { Finding } from "../diagnosis/findings.js";
import type { FindingKind } from "../diagnosis/kinds.js";
import { isOutage } from "../diagnosis/link-issue.js";
import type { Place } from "../diagnosis/places.js";
import { isBadFault, isInterruption, type EndedFault, type Fault } from "../diagnosis/summary/faults.js";
import { isGap } from "./gaps.js";
import type { Incident } from "./incident.js";
import { UNANNOUNCED_RESTART_WAIT_MS } from "./waits.js";

/** One cause shows as different kinds of one family, from minute to minute or as the tests tell more about it. */
const FAMILIES: readonly (readonly FindingKind[])[] = [
  ["no-answer", "probe-port", "flapping"],
  ["loss", "some-paths", "new-flows", "flapping", "disputed"],
  ["slow", "late-tail", "host-stalled", "too-busy"],
  ["tcp", "consul-port", "new-flows"],
];
/** A sick link goes back and forth between loss, late replies and none. For a node, each of these is news. */
const LINK_FAMILY: readonly FindingKind[] = ["no-answer", "host-stalled", "flapping", "loss", "some-paths", "disputed"];

/** From this round-trip loss on, links can lose many probes in a row, and notice the repair minutes apart. */
export const DISRUPTIVE_LOSS_RATIO = 0.12;

/** The nodes' clocks and the times that links need to notice a fault differ by up to this much. */
const TIME_TOLERANCE_MS = 60_000;

/** Returns how the place of `fault` relates to that of `to`, or undefined if the two are different faults. */
export function relationOf(
  { finding: fault }: Fault,
  { finding: to }: Fault,
): "same" | "wider" | "narrower" | undefined {
  if (isGap(fault) || isGap(to)) return undefined;
  // Hundreds of nodes can be dead at once, and each is compared with all others.
  if (fault.scope === "host" && to.scope === "host" && fault.nodes[0] !== to.nodes[0]) return undefined;
  const families = fault.scope === "link" || to.scope === "link" ? [...FAMILIES, LINK_FAMILY] : FAMILIES;
  if (fault.kind !== to.kind && !families.some((kinds) => kinds.includes(fault.kind) && kinds.includes(to.kind)))
    return undefined;
  if (fault.scope === to.scope) return isSamePlace(fault, to) ? "same" : undefined;
  if (contains(fault, to)) return "wider";
  return contains(to, fault) ? "narrower" : undefined;
}

/**
 * Returns whether the incident accounts for a fault of the nodes' signed history. That history is diagnosed anew in
 * each round, so it can name another place or kind for what the incident has recorded.
 */
export function accountsFor(incident: Incident, ended: EndedFault): boolean {
  const { finding, sinceMs, untilMs = Infinity } = incident;
  if (isGap(finding)) return false;
  if (ended.untilMs < sinceMs - TIME_TOLERANCE_MS || ended.sinceMs > untilMs + TIME_TOLERANCE_MS) return false;
  const relation = relationOf(ended, incident);
  if (ended.sinceMs > untilMs && relation === "same") return false;
  // A slight loss can last for months, and does not explain a disruptive one in a part of its place.
  const isSlightLoss = finding.kind === "loss" && finding.level !== "bad";
  if (isSlightLoss && relation === "narrower" && isDisruptive(ended.finding)) return false;
  if (relation !== undefined || isUnannouncedRestart(incident, ended) || isWithinLossyBoundary(incident, ended))
    return true;
  // An outage or a bad fault has side effects of other kinds, but a milder fault does not explain a worse one.
  const hadNoReply = ended.finding.level === "bad" && ended.finding.kind === "no-answer";
  const isSideEffect =
    finding.level === "bad" && finding.kind !== "workload-ports" && (!hadNoReply || isAboutClock(finding));
  return isSideEffect && (contains(finding, ended.finding) || contains(ended.finding, finding));
}

/**
 * Returns whether a disruptive loss on a link or at a boundary can alone cause the fault. It explains the faults of its
 * nodes and of the links that have the loss, but not those of other links between its nodes.
 */
export function isExplainedByLoss({ kind, scope, nodes }: Finding, loss: Pick<Place, "nodes" | "sides">): boolean {
  if (kind !== "probe-port" && !LINK_FAMILY.includes(kind)) return false;
  const isLocal = scope === "host" || (scope === "link" && !isWithinOneSide(nodes, loss.sides));
  return isLocal && nodes.every((node) => loss.nodes.includes(node));
}

function isWithinLossyBoundary({ finding }: Incident, effect: EndedFault): boolean {
  const isLossyBoundary = finding.scope === "boundary" && finding.kind === "loss";
  return isLossyBoundary && isDisruptive(finding) && isExplainedByLoss(effect.finding, finding);
}

function isDisruptive({ level, worst }: Finding): boolean {
  return level === "bad" && (worst?.lossRatio ?? 0) >= DISRUPTIVE_LOSS_RATIO;
}

/** A sidecar that cannot publish cannot announce its restart either. */
function isUnannouncedRestart({ finding }: Incident, { finding: outage, sinceMs, untilMs }: EndedFault): boolean {
  const isShort = untilMs - sinceMs < UNANNOUNCED_RESTART_WAIT_MS;
  return (
    finding.kind === "not-publishing" &&
    finding.scope === "host" &&
    isOutage(outage) &&
    isShort &&
    contains(finding, outage)
  );
}

/** Returns the ended faults that incidents are made of, oldest first. A single short interruption is no incident. */
export function endedFaultsOf({ ended }: { ended: readonly EndedFault[] }): EndedFault[] {
  return ended
    .filter((fault) => !isInterruption(fault))
    .sort((a, b) => a.sinceMs - b.sinceMs || Number(isBadFault(b)) - Number(isBadFault(a)));
}

/** Returns the ended fault that shows when the incident's newest occurrence ended, if the nodes have signed that. */
export function signedEndOf(incident: Incident, ended: readonly EndedFault[]): EndedFault | undefined {
  return ended
    .filter((one) => one.untilMs > incident.lastSinceMs && relationOf(one, incident) === "same")
    .sort((a, b) => b.untilMs - a.untilMs)[0];
}

function isSamePlace(a: Place, b: Place): boolean {
  if (a.sides === undefined || b.sides === undefined) return contains(a, b);
  // The members of a side change as links are sampled, and the two sides can swap if they are equally large.
  const isLike = (side: BoundarySide, { label, nodes }: BoundarySide): boolean =>
    label !== undefined && side.label !== undefined
      ? label.name === side.label.name
      : nodes.filter((node) => side.nodes.includes(node)).length * 2 > Math.min(nodes.length, side.nodes.length);
  const [[small, large], [first, second]] = [a.sides, b.sides];
  // While the links recover one by one, the larger side can shrink to the smaller one.
  const isSwapped = second.nodes.length <= small.nodes.length + 1 || isLike(large, first);
  return isLike(small, first) || (isLike(small, second) && isSwapped);
}

function contains(outer: Place, inner: Place): boolean {
  if (outer.scope === "cluster" || inner.scope === "cluster") return outer.scope === "cluster";
  const isInOuter = (node: string): boolean => outer.nodes.includes(node);
  if (outer.scope === "boundary")
    return inner.scope === "host"
      ? inner.nodes.some((node) => outer.sides?.[0].nodes.includes(node))
      : inner.nodes.every(isInOuter) && !isWithinOneSide(inner.nodes, outer.sides);
  if (outer.scope === "host") return inner.scope !== "boundary" && inner.nodes.some(isInOuter);
  return inner.scope === "link" && inner.nodes.every(isInOuter);
}
