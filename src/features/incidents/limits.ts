/**
 * Limits how many incidents are opened and kept. A link's fault can rest on one signature, so each node has a share of
 * its own, and cannot use up that of the others. Pure.
 */
import { type Incident, isSettled, KEEP_MS } from "../../beacon/incidents/incident.js";
import { hidesWorkloads } from "../../beacon/diagnosis/reach/words.js";
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { isMuted } from "../../beacon/incidents/outbox.js";

export const MAX_SETTLED_INCIDENTS = 1_000;
/** This limit applies to bad links, to degraded faults and to silenced faults, each on their own. */
const MAX_ONGOING = 100;
const MAX_LINKS_PER_NODE = 8;
/** If the history is full, the incidents of one node beyond this number are deleted first. */
const HISTORY_SHARE = 30;

export function needsMessage(fault: Fault): boolean {
  return classOf(fault) === "bad";
}

/** A bad node or part of the network always has room, because the cluster's size limits their number. */
export function hasRoomFor(fault: Fault, unsettled: readonly Incident[]): boolean {
  if (isUnlimited(fault)) return true;
  const alike = unsettled.filter((one) => !isUnlimited(one) && classOf(one) === classOf(fault));
  const links = alike.filter(isOfLink).map(({ finding }) => finding.nodes);
  const hasShare = (node: string): boolean =>
    new Set(links.filter((ends) => ends.includes(node)).flat()).size <= MAX_LINKS_PER_NODE;
  const ongoing = alike.filter(({ untilMs }) => untilMs === undefined);
  return ongoing.length < MAX_ONGOING && (!isOfLink(fault) || fault.finding.nodes.every(hasShare));
}

/** A node can sign any past, so its word adds only a few links to the incidents of the last day. */
export function hasRoomForEnded(fault: Fault, lastDay: readonly Incident[]): boolean {
  const signerOf = (one: Fault) => (isOfLink(one) ? one.finding.worst?.from.name : undefined);
  const alike = lastDay.filter((one) => signerOf(one) === signerOf(fault) && classOf(one) === classOf(fault));
  return !isOfLink(fault) || alike.length < MAX_LINKS_PER_NODE;
}

/** Drops the incidents that are too old. Of too many, those beyond a share go first, then degraded ones, oldest first. */
export function keptOf(incidents: readonly Incident[], nowMs: number): Incident[] {
  const newestFirst = incidents
    .filter(({ untilMs = nowMs }) => nowMs - untilMs <= KEEP_MS)
    .sort((a, b) => (b.untilMs ?? nowMs) - (a.untilMs ?? nowMs) || a.id.localeCompare(b.id));
  const counts = new Map<string, number>();
  const rankOf = ({ finding: { scope, nodes, level }, condition, isCutShort }: Incident): number => {
    // An autoscaler's nodes have new names each time, so all that never returned have one share together.
    const shares = condition !== undefined && isCutShort ? ["gone"] : nodes.map((node) => `${scope} ${level} ${node}`);
    for (const share of shares) counts.set(share, (counts.get(share) ?? 0) + 1);
    return shares.some((share) => (counts.get(share) ?? 0) > HISTORY_SHARE) ? 2 : level === "bad" ? 0 : 1;
  };
  const history = newestFirst
    .filter((one) => isSettled(one, nowMs))
    .map((incident) => ({ incident, rank: rankOf(incident) }))
    .sort((a, b) => a.rank - b.rank)
    .slice(0, MAX_SETTLED_INCIDENTS);
  return [...newestFirst.filter((one) => !isSettled(one, nowMs)), ...history.map(({ incident }) => incident)];
}

function classOf(fault: Fault): string {
  return isMuted(fault) ? "silenced" : hidesWorkloads(fault.finding) ? "bad" : fault.finding.level;
}

function isUnlimited(fault: Fault): boolean {
  return needsMessage(fault) && !isOfLink(fault);
}

function isOfLink({ finding }: Fault): boolean {
  return finding.scope === "link";
}
