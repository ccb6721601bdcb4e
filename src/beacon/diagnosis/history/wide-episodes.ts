/**
 * Finds the past faults that affected several links: those of a node, a boundary or the whole cluster. It samples
 * moments in time, and locates the faults of each moment by the same rules as current faults (places.ts). Pure.
 */
import { type Episode, buildEpisode, groupBy, mergeEpisodes, overlapMs, type TimeSpan } from "./episodes.js";
import type { LinkIssue } from "../link-issue.js";
import { endsOf, type FaultLocation, locateFaults } from "../places.js";
import type { ProbedPair, SignedFault, SignedFaults } from "./signed-faults.js";

/** One link can notice the beginning or the end of an episode this much later than the others. */
const DETECTION_LAG_MS = 120_000;
/** The nodes' clocks and probe times differ by up to this much. */
const SAME_MOMENT_TOLERANCE_MS = 5_000;
/**
 * Locating the faults of one past moment visits every link. This limits the total, so in a large cluster only the
 * newest moments are examined.
 */
const MAX_LINK_VISITS = 400_000;

/** Returns the episodes that span several links, and the faults that they do not fully explain. */
export function findMultiLinkEpisodes(
  faults: readonly SignedFault[],
  signed: SignedFaults,
): { episodes: Episode[]; unexplained: SignedFault[] } {
  const episodes: Episode[] = [];
  const sampledMs: number[] = [];
  for (const fault of faults) {
    if (sampledMs.length * signed.links.size > MAX_LINK_VISITS) break;
    if (fault.isLasting) continue;
    const [span] = unexplainedSpans(fault, episodes);
    if (span === undefined) continue;
    const atMs = (span.sinceMs + span.untilMs) / 2;
    if (sampledMs.some((ms) => Math.abs(ms - atMs) < SAME_MOMENT_TOLERANCE_MS / 2)) continue;
    const concurrent = faults.filter((other) => wasActiveAt(other, atMs));
    if (!concurrent.some((other) => areAdjacent(fault, other))) continue;
    sampledMs.push(atMs);
    episodes.push(...locateConcurrentFaults(atMs, concurrent, signed));
  }
  return {
    episodes: mergeEpisodes(episodes),
    unexplained: faults.filter((fault) => unexplainedSpans(fault, episodes).length > 0),
  };
}

function wasActiveAt({ sinceMs, untilMs }: TimeSpan, atMs: number): boolean {
  return sinceMs - SAME_MOMENT_TOLERANCE_MS <= atMs && atMs <= untilMs + SAME_MOMENT_TOLERANCE_MS;
}

/** Returns whether the faults are on different links that share a node. Only then can they have a common cause. */
function areAdjacent(a: SignedFault, b: SignedFault): boolean {
  return a.pair !== b.pair && includesAnyNode(endsOf(a), endsOf(b));
}

function includesAnyNode(ends: readonly string[], nodes: readonly string[]): boolean {
  return ends.some((end) => nodes.includes(end));
}

/** Returns the parts of the fault's duration that none of the episodes explains. */
function unexplainedSpans(fault: SignedFault, episodes: readonly Episode[]): TimeSpan[] {
  let spans: TimeSpan[] = [fault];
  for (const episode of episodes)
    if (includesLink(episode, fault) && overlapMs(fault, episode) >= -SAME_MOMENT_TOLERANCE_MS)
      spans = spans.flatMap((span) => spansOutsideEpisode(span, episode));
  return spans;
}

function includesLink({ place, pairs }: Episode, fault: SignedFault): boolean {
  return pairs.has(fault.pair) || (place.scope === "host" && includesAnyNode(endsOf(fault), place.nodes));
}

/** Returns the parts of `span` that lie more than DETECTION_LAG_MS before or after the episode. */
function spansOutsideEpisode(span: TimeSpan, episode: Episode): TimeSpan[] {
  const before = { sinceMs: span.sinceMs, untilMs: Math.min(span.untilMs, episode.sinceMs - DETECTION_LAG_MS) };
  const after = { sinceMs: Math.max(span.sinceMs, episode.untilMs + DETECTION_LAG_MS), untilMs: span.untilMs };
  return [before, after].filter(({ sinceMs, untilMs }) => sinceMs < untilMs);
}

/** Locates the faults that were all active at one moment. Faults of single links are left out. */
function locateConcurrentFaults(
  atMs: number,
  faults: readonly SignedFault[],
  { links, labelsOf }: SignedFaults,
): Episode[] {
  const faultsByIssue = mergeFaultsPerLink(faults);
  const faultyPairs = new Set(faults.map(({ pair }) => pair));
  const down = inferDownNodes(faults);
  const good = [...links].flatMap(([pair, link]) =>
    faultyPairs.has(pair) || includesAnyNode(link.ends, down) ? [] : link,
  );
  const locate: FaultLocator = (faulty, goodLinks) =>
    locateFaults({ faulty, good: goodLinks.map(({ ends }) => ends), undecided: [], labelsOf });

  const places = locateWithDownNodes([...faultsByIssue.keys()], good, down, locate);
  const singleLinks = places.flatMap(({ scope, issues }) => (scope === "link" ? issues : []));
  return [...places, ...locateWithoutLaterLinks(singleLinks, good, atMs, locate)]
    .filter(({ scope }) => scope !== "link")
    .map(({ issues, ...place }) => {
      const signedFaults = issues.flatMap((issue) => faultsByIssue.get(issue) ?? []);
      return buildEpisode(place, signedFaults);
    });
}

type FaultLocator = (faulty: readonly LinkIssue[], good: readonly ProbedPair[]) => FaultLocation[];

/** Combines the faults of each link into one issue with all their signers, and maps that issue back to the faults. */
function mergeFaultsPerLink(faults: readonly SignedFault[]): Map<LinkIssue, SignedFault[]> {
  return new Map(
    groupBy(faults, ({ pair }) => pair).map((ofLink) => [
      { ...ofLink[0], signers: ofLink.flatMap(({ signers }) => signers) },
      ofLink,
    ]),
  );
}

/** Makes each down node a location of its own, unless a whole rack or zone was down, which counts as one fault. */
function locateWithDownNodes(
  faulty: readonly LinkIssue[],
  good: readonly ProbedPair[],
  down: readonly string[],
  locate: FaultLocator,
): FaultLocation[] {
  if (down.length > 1) {
    const places = locate(faulty, good);
    if (places.some(({ sides }) => sides?.[0].label !== undefined)) return places;
  }
  const outages = down.map((node): FaultLocation => {
    return { scope: "host", nodes: [node], issues: faulty.filter((issue) => endsOf(issue).includes(node)) };
  });
  const betweenLiveNodes = faulty.filter((issue) => !includesAnyNode(endsOf(issue), down));
  return [...outages, ...locate(betweenLiveNodes, good)];
}

/**
 * Tries again to blame a node for the faults that were left as single links. A good link that was first probed after
 * `atMs` is ignored if its node had several faulty links then. Other good links stay, because they show that the
 * reporting peers are reliable.
 */
function locateWithoutLaterLinks(
  faulty: readonly LinkIssue[],
  good: readonly ProbedPair[],
  atMs: number,
  locate: FaultLocator,
): FaultLocation[] {
  const byNode = groupBy(faulty.flatMap(endsOf), (node) => node);
  const suspects = new Set(byNode.filter((ends) => ends.length > 1).map(([node]) => node));
  const evidence = good.filter((link) => link.watchedSinceMs <= atMs || !link.ends.some((end) => suspects.has(end)));
  return evidence.length === good.length ? [] : locate(faulty, evidence);
}

/**
 * Returns the nodes that were down: at least two peers got no reply from them, and they signed no outage towards a
 * running node. A node that is only cut off keeps running, and so signs the outage too.
 */
function inferDownNodes(faults: readonly SignedFault[]): string[] {
  const outages = faults.filter(({ kind, level }) => kind === "no-answer" && level === "bad");
  const signers = new Set(outages.map(({ from }) => from.name));
  const running = new Set(outages.filter(({ to }) => signers.has(to.name)).map(({ from }) => from.name));
  return groupBy(outages, ({ to }) => to.name).flatMap((towardsNode) => {
    const node = towardsNode[0].to.name;
    const witnesses = new Set(towardsNode.map(({ from }) => from.name));
    return !running.has(node) && witnesses.size >= 2 ? [node] : [];
  });
}
