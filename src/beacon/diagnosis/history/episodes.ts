/**
 * Groups the signed faults of the last day into episodes. An episode is one period during which one link, node or part
 * of the network had one kind of fault. Pure.
 *
 * The worst fault that no episode covers yet gives a moment, and the faults of that moment are placed as present ones
 * are (places.ts). Each fault that remains in the end is an episode of its link.
 */
import { groupBy, groupByKey } from "../../../base/group-by.js";
import {
  commonEndMs,
  commonStartMs,
  DETECTION_LAG_MS,
  DETECTION_SPREAD_MS,
  lastRecoveryMs,
  type ReportedLink,
  type Network,
} from "../evidence/network.js";
import { compareKinds, type KindAndLevel, type FaultLevel } from "../kinds.js";
import { endsOf, mergeClaims } from "../link-issue.js";
import { type Place, placeFaults } from "../places.js";
import type { SignedFault, SignedFaults } from "./signed-faults.js";

interface TimeSpan {
  sinceMs: number;
  untilMs: number;
}

export interface Episode extends TimeSpan, KindAndLevel {
  place: Place;
  /** The fault's end. `untilMs` can be later, because it covers the time that all links need to notice the repair. */
  repairedAtMs: number;
  /**
   * The episode's figures come from these signed faults. Faults that began much earlier or ended much later than the
   * rest are left out.
   */
  faults: readonly SignedFault[];
  /** All links that the episode explains, including those whose faults are not in `faults`. */
  links: ReadonlySet<ReportedLink>;
}

/** The nodes' clocks and probe times differ by up to this much. */
const SAME_MOMENT_TOLERANCE_MS = 5_000;
/**
 * The limit on the faults of all examined moments together. In a large cluster, only the worst and newest are placed.
 */
const MAX_EXAMINED_FAULTS = 50_000;
/** Finding a moment's faults reads all faults. Reading one counts as this part of placing one, towards that limit. */
const READ_COST = 1 / 100;

export function episodesOf({ faults, network }: SignedFaults): Episode[] {
  const worstFirst = faults.toSorted((a, b) => compareKinds(a, b) || b.untilMs - a.untilMs);
  const byNode = new Map<string, SignedFault[]>();
  for (const fault of faults)
    for (const node of endsOf(fault)) if (byNode.get(node)?.push(fault) === undefined) byNode.set(node, [fault]);
  const found = new EpisodeList();
  const examinedAtMs = new Map<SignedFault, number>();
  let examined = 0;
  for (const fault of worstFirst) {
    if (examined > MAX_EXAMINED_FAULTS) break;
    const [span] = fault.isLasting ? [] : found.uncoveredSpans(fault);
    if (span === undefined) continue;
    const atMs = (span.sinceMs + span.untilMs) / 2;
    // A moment in the middle half of the span was examined already, so its exact middle would show the same faults.
    const quarterMs = Math.max(SAME_MOMENT_TOLERANCE_MS, span.untilMs - span.sinceMs) / 4;
    if (Math.abs((examinedAtMs.get(fault) ?? Infinity) - atMs) < quarterMs) continue;
    const isActive = (other: SignedFault): boolean =>
      overlapMs(other, { sinceMs: atMs, untilMs: atMs }) >= -SAME_MOMENT_TOLERANCE_MS;
    // Only faults on links that share a node can have a common cause.
    const isShared = endsOf(fault).some((node) =>
      byNode.get(node)?.some((one) => one.link !== fault.link && isActive(one)),
    );
    if (!isShared) continue;
    const concurrent = faults.filter(isActive);
    examined += concurrent.length + faults.length * READ_COST;
    for (const other of concurrent) examinedAtMs.set(other, atMs);
    for (const place of placeMoment(concurrent, network, atMs)) found.add(buildEpisode(place));
  }
  for (const alike of groupBy(worstFirst, ({ kind, level }) => `${kind} ${level}`))
    for (const fault of alike.filter((one) => found.uncoveredSpans(one).length > 0)) {
      const place = { scope: "link", nodes: endsOf(fault) } as const;
      found.add(buildEpisode({ place, level: fault.level, faults: [fault], links: new Set([fault.link]) }));
    }
  return mergeEpisodes(found.all);
}

class EpisodeList {
  readonly all: Episode[] = [];
  /** A node's episode is listed under the node's name, because it also covers links that were not faulty at first. */
  readonly #byLinkOrNode = new Map<ReportedLink | string, Episode[]>();

  add(episode: Episode): void {
    this.all.push(episode);
    for (const key of episode.place.scope === "host" ? episode.place.nodes : episode.links)
      if (this.#byLinkOrNode.get(key)?.push(episode) === undefined) this.#byLinkOrNode.set(key, [episode]);
  }

  /**
   * Returns the parts of the fault's time that no episode covers. An episode of the same kind covers its own time and
   * the time that links need to notice it. An episode of a worse kind covers the fault if it spans over half of it.
   */
  uncoveredSpans(fault: SignedFault): TimeSpan[] {
    let spans: TimeSpan[] = [fault];
    for (const episode of [fault.link, ...endsOf(fault)].flatMap((key) => this.#byLinkOrNode.get(key) ?? [])) {
      const [order, sharedMs] = [compareKinds(episode, fault), overlapMs(fault, episode)];
      if (order < 0 && sharedMs * 2 > fault.untilMs - fault.sinceMs) return [];
      if (order !== 0 || sharedMs < -SAME_MOMENT_TOLERANCE_MS) continue;
      spans = spans
        .flatMap(({ sinceMs, untilMs }) => [
          { sinceMs, untilMs: Math.min(untilMs, episode.sinceMs - DETECTION_SPREAD_MS) },
          { sinceMs: Math.max(sinceMs, episode.untilMs + DETECTION_SPREAD_MS), untilMs },
        ])
        .filter(({ sinceMs, untilMs }) => sinceMs < untilMs);
    }
    return spans;
  }
}

function buildEpisode({ place, level, faults: all, links }: PastPlace): Episode {
  const { kind } = all.reduce((worst, fault) => (compareKinds(fault, worst) < 0 ? fault : worst));
  const sinceMs = commonStartMs(all.map((fault) => fault.sinceMs));
  const untilMs = endOf(all, lastRecoveryMs);
  const repairedAtMs = endOf(all, (timesMs) => Math.max(sinceMs, commonEndMs(timesMs, kind)));
  const within = all.filter((fault) => fault.sinceMs >= sinceMs && fault.untilMs <= untilMs);
  return { place, kind, level, faults: within.length > 0 ? within : all, links, sinceMs, untilMs, repairedAtMs };
}

/**
 * Applies the rule to the links' recoveries. A link whose probing stopped during the fault gives only a lower bound, so
 * the latest end is used if fewer than a third of the links were seen to recover. So few could be exceptions.
 */
function endOf(faults: readonly SignedFault[], rule: (timesMs: number[]) => number): number {
  const recovered = faults.filter(({ isCutShort }) => isCutShort !== true);
  if (recovered.length * 3 < faults.length) return faults.reduce((last, fault) => Math.max(last, fault.untilMs), 0);
  return rule(recovered.map(({ untilMs }) => untilMs));
}

/** Merges the episodes of one place and kind that overlap or follow each other closely. */
function mergeEpisodes(episodes: readonly Episode[]): Episode[] {
  return groupBy(episodes, locationKey).flatMap((ofLocation) => {
    const merged: Episode[] = [];
    for (const next of ofLocation.sort((a, b) => a.sinceMs - b.sinceMs)) {
      const last = merged.at(-1);
      if (last === undefined || next.sinceMs > last.untilMs + DETECTION_LAG_MS) merged.push(next);
      else merged[merged.length - 1] = extendEpisode(last, next);
    }
    return merged;
  });
}

function locationKey({ kind, level, place: { scope, nodes, sides } }: Episode): string {
  return JSON.stringify([kind, level, scope, sides?.map((side) => side.label ?? side.nodes) ?? [...nodes].sort()]);
}

function extendEpisode(earlier: Episode, later: Episode): Episode {
  return {
    ...earlier,
    faults: [...earlier.faults, ...later.faults],
    links: new Set([...earlier.links, ...later.links]),
    untilMs: Math.max(earlier.untilMs, later.untilMs),
    repairedAtMs: Math.max(earlier.repairedAtMs, later.repairedAtMs),
  };
}

/** Returns how long two spans overlap. The result is negative if there is a gap between them. */
function overlapMs(a: TimeSpan, b: TimeSpan): number {
  return Math.min(a.untilMs, b.untilMs) - Math.max(a.sinceMs, b.sinceMs);
}

export interface PastPlace {
  place: Place;
  level: FaultLevel;
  /** The signed faults that show the place. */
  faults: readonly SignedFault[];
  /** The place explains the faults of these links. */
  links: ReadonlySet<ReportedLink>;
}

/** Returns the nodes, boundaries or the cluster that explain the faults that were all active at `atMs`. */
function placeMoment(active: readonly SignedFault[], network: Network, atMs: number): PastPlace[] {
  const claims = groupByKey(active, ({ link }) => link);
  const faults = new Map([...claims].map(([link, ofLink]) => [link, mergeClaims(ofLink)]));
  const placesWithout = (alreadyBlamed: readonly string[]): PastPlace[] =>
    placeFaults({ ...network, faults, atMs }, alreadyBlamed)
      .filter(({ place }) => place.scope !== "link")
      .map(({ place, level, issues, explained }) => ({
        place,
        level,
        faults: (issues as SignedFault[]).flatMap(
          ({ link, kind }) => claims.get(link)?.filter((one) => one.kind === kind) ?? [],
        ),
        links: new Set(explained.keys()),
      }));

  const outages = outagesOfDownNodes(active);
  // A whole rack or zone that was down counts as one fault.
  const together = outages.length > 1 ? placesWithout([]) : [];
  if (together.some(({ place }) => place.sides?.[0].label !== undefined)) return together;
  const down = outages.map((towardsNode): PastPlace => ({
    place: { scope: "host", nodes: [towardsNode[0].to.name] },
    level: "bad",
    faults: towardsNode,
    links: new Set(towardsNode.map(({ link }) => link)),
  }));
  return [...down, ...placesWithout(down.flatMap(({ place }) => place.nodes))];
}

/**
 * Returns the outages towards each node that was down. Consul says that of the present, but keeps no history. A node was
 * down if at least two peers got no reply from it, and it signed no outage towards a running node. A node that is only
 * cut off keeps running, and so signs the outage too.
 */
function outagesOfDownNodes(faults: readonly SignedFault[]): [SignedFault, ...SignedFault[]][] {
  const outages = faults.filter(({ kind, level }) => kind === "no-answer" && level === "bad");
  const signers = new Set(outages.map(({ from }) => from.name));
  const running = new Set(outages.filter(({ to }) => signers.has(to.name)).map(({ from }) => from.name));
  return groupBy(outages, ({ to }) => to.name).filter(
    (towardsNode) =>
      !running.has(towardsNode[0].to.name) && new Set(towardsNode.map(({ from }) => from.name)).size >= 2,
  );
}
