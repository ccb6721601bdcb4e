/**
 * What a reader computes of each node from the others' signed records. A host's present latency, jitter and loss by what others
 * say of it too: of each link the worse of its two ends, then the lower median over the links, so that one bad host
 * does not make its neighbours bad. Of two hosts the one link counts for both. Pure.
 */
import { isCurrent, isTrusted, type NetworkValues, type NodeView } from "../trust/node-view.js";
import { withCapacities } from "./capacity.js";
import { type LinkEnd, type LinkView, measuredLinks } from "./links.js";
import { reputationsFrom, trustedRecords, withReputations } from "./reputation.js";
import { median } from "./statistics.js";
import { omitUndefined } from "../omit-undefined.js";

/** Of fewer probes in its window, a link says nothing yet. */
export const SETTLED_PROBES = 20;

/** A fault that an end signs rests on enough probes. */
export function isSettled({ fromA, fromB }: Pick<LinkView, "fromA" | "fromB">): boolean {
  return hasEnough(fromA) || hasEnough(fromB);
}

function hasEnough(end: LinkEnd | undefined): boolean {
  const { sent = 0, faults } = end?.half ?? {};
  return sent >= SETTLED_PROBES || faults?.some(({ untilMs }) => untilMs === undefined) === true;
}

/** How long a link still needs that is not settled, at the pace of its probes. */
export function settlesInMs({ fromA, fromB }: Pick<LinkView, "fromA" | "fromB">): number {
  const left = [fromA, fromB].flatMap((end) => {
    if (end === undefined || end.half.sent === 0) return [];
    const { sent, startMs, endMs } = end.half;
    return [((SETTLED_PROBES - sent) * (endMs - startMs)) / sent - end.ageMs];
  });
  return left.length === 0 ? 0 : Math.min(...left);
}

/** By the first of the nodes that they are of. */
const JOINED = new WeakMap<NodeView, { views: readonly NodeView[]; links: readonly LinkView[] }>();

/** The links that are probed. They are joined once for the same nodes, however many outputs ask. */
export function joinedLinks(views: readonly NodeView[], nowMs: number): readonly LinkView[] {
  const before = views[0] && JOINED.get(views[0]);
  if (before?.views.length === views.length && views.every((view, i) => view === before.views[i])) return before.links;
  return keepJoined(views, measuredLinks(views, nowMs));
}

function keepJoined(views: readonly NodeView[], links: readonly LinkView[]): readonly LinkView[] {
  if (views[0] !== undefined) JOINED.set(views[0], { views, links });
  return links;
}

/** All that others say of each node: its reputation, what it can send, and how its network is. */
export function judged(views: readonly NodeView[], nowMs: number): NodeView[] {
  const scored = withCapacities(withReputations(views, reputationsFrom(trustedRecords(views))));
  keepJoined(scored, joinedLinks(views, nowMs)); // no score is part of a link
  return withNetworks(scored, nowMs);
}

/** New views, each with the values of its links or without any; values from elsewhere do not stay. */
export function withNetworks(views: readonly NodeView[], nowMs: number): NodeView[] {
  const byNode = new Map(views.map(({ name }): [string, LinkView[]] => [name, []]));
  const links = joinedLinks(views, nowMs);
  const gone = new Set(views.filter((view) => !isCurrent(view)).map(({ name }) => name));
  for (const link of links.filter(isSettled)) {
    // The silence of a dead host says nothing about its peers, and the host itself keeps its last values.
    if (link.lossRatio === 1 && (gone.has(link.a.name) || gone.has(link.b.name))) continue;
    byNode.get(link.a.name)?.push(link);
    byNode.get(link.b.name)?.push(link);
  }
  const judgedViews = views.map((shown): NodeView => {
    const { network: _elsewhere, ...view } = shown;
    const own = (isTrusted(view.trust) && byNode.get(view.name)) || [];
    return own.length === 0 ? view : { network: valuesOf(own), ...view };
  });
  keepJoined(judgedViews, links);
  return judgedViews;
}

function valuesOf(links: readonly LinkView[]): NetworkValues {
  return omitUndefined({
    latencyUs: median(links.map(({ rtt }) => rtt?.p50Us)),
    jitterUs: median(links.map(({ jitterUs }) => jitterUs)),
    lossRatio: median(links.map(({ lossRatio }) => lossRatio)),
  });
}
