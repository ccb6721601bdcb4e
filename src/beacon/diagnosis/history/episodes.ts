/**
 * Builds episodes from the link faults that nodes signed. An episode is one period during which one link, node or part
 * of the network was faulty. Pure.
 */
import type { FaultLocation } from "../places.js";
import type { SignedFault } from "./signed-faults.js";

export interface TimeSpan {
  sinceMs: number;
  untilMs: number;
}

export interface Episode extends TimeSpan {
  place: Omit<FaultLocation, "issues">;
  /**
   * The episode's figures come from these signed faults. Faults that began much earlier or ended much later than the
   * rest are left out.
   */
  faults: readonly SignedFault[];
  /** The set has the keys of all links that the episode explains, including those whose faults are not in `faults`. */
  pairs: ReadonlySet<string>;
}

/**
 * Link faults with a common cause begin and end within about this time of each other. Episodes with a shorter pause
 * between them are merged.
 */
const SAME_FAULT_TOLERANCE_MS = 60_000;

export function buildEpisode(place: Episode["place"], all: readonly SignedFault[]): Episode {
  const sinceMs = commonStartMs(all.map((fault) => fault.sinceMs));
  const untilMs = commonEndMs(all);
  const within = all.filter((fault) => fault.sinceMs >= sinceMs && fault.untilMs <= untilMs);
  const faults = within.length > 0 ? within : all;
  return { place, faults, pairs: new Set(all.map(({ pair }) => pair)), sinceMs, untilMs };
}

/**
 * Returns when a fault of several links began, given each link's start. Starts long before the median are ignored,
 * because such a link had another fault then, for example one of the node at its other end.
 */
export function commonStartMs(timesMs: readonly number[]): number {
  const sorted = [...timesMs].sort((a, b) => a - b);
  const medianMs = sorted[Math.floor(sorted.length / 2)] ?? 0;
  return sorted.find((ms) => ms >= medianMs - SAME_FAULT_TOLERANCE_MS) ?? medianMs;
}

/**
 * Returns when a fault of several links ended, ignoring recoveries long after the median. A link whose probing stopped
 * during the fault gives only a lower bound, so the latest end is used if fewer than a third of the links were seen to
 * recover.
 */
function commonEndMs(faults: readonly SignedFault[]): number {
  const recovered = faults.filter(({ isCutShort }) => isCutShort !== true);
  if (recovered.length * 3 < faults.length) return faults.reduce((last, fault) => Math.max(last, fault.untilMs), 0);
  // With negated times, the rule for the beginning finds the end.
  return -commonStartMs(recovered.map((fault) => -fault.untilMs));
}

/** Merges the episodes of one location that overlap or follow each other closely. */
export function mergeEpisodes(episodes: readonly Episode[]): Episode[] {
  return groupBy(episodes, locationKey).flatMap((ofLocation) => {
    const merged: Episode[] = [];
    for (const next of ofLocation.sort((a, b) => a.sinceMs - b.sinceMs)) {
      const last = merged.at(-1);
      if (last === undefined || next.sinceMs > last.untilMs + SAME_FAULT_TOLERANCE_MS) merged.push(next);
      else merged[merged.length - 1] = extendEpisode(last, next);
    }
    return merged;
  });
}

function locationKey({ place: { scope, nodes, sides } }: Episode): string {
  return JSON.stringify([scope, sides?.map((side) => side.label ?? side.nodes) ?? [...nodes].sort()]);
}

function extendEpisode(earlier: Episode, later: Episode): Episode {
  return {
    ...earlier,
    faults: [...earlier.faults, ...later.faults],
    pairs: new Set([...earlier.pairs, ...later.pairs]),
    untilMs: Math.max(earlier.untilMs, later.untilMs),
  };
}

/** Returns how long two spans overlap. The result is negative if there is a gap between them. */
export function overlapMs(a: TimeSpan, b: TimeSpan): number {
  return Math.min(a.untilMs, b.untilMs) - Math.max(a.sinceMs, b.sinceMs);
}

/** Returns the groups in the order of their first items. No group is empty. */
export function groupBy<T>(items: readonly T[], keyOf: (item: T) => string): [T, ...T[]][] {
  const groups = new Map<string, [T, ...T[]]>();
  for (const item of items) {
    const key = keyOf(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return [...groups.values()];
}
