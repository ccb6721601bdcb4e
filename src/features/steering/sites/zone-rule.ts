/**
 * Lets the zone of a policy's target win, even if the other zones are so close that their latencies would tie. The rule
 * lowers only the scores behind the ranks, so limits, displayed latencies and signed decisions stay as measured.
 */
import { PPM } from "../../../base/fields.js";
import type { ScoreTermResult } from "../../../policy/evaluate/evaluator.js";
import { termScore } from "../../../policy/evaluate/scoring.js";
import type { TargetEnds } from "../../../policy/evaluate/target-ends.js";
import type { Sites } from "./site-latencies.js";

/** The least lead of the target's zone. It exceeds the hysteresis of bands.ts, and equals 1.2 ms under `--near`. */
const LEAD_TOLERANCES = 2.2;

export interface TargetZone {
  /** The nodes that are known to be in another zone than a target. */
  outsiders: ReadonlySet<string>;
  /** The usual latency within the target's site. A much slower node is no part of that site, and so can still lose. */
  withinUs: number;
  /** False if all nodes share one zone. */
  hasOtherZones: boolean;
  /** True if every client of some zone is down or ineligible. */
  hasLostZone: boolean;
  /** True if nodes lack zone labels, and labels could tell the target's zone from the others. */
  needsLabels: boolean;
}

/** Returns the measured hosts and stand-ins of each target whose place is certain. */
export function locatedEnds(targets: readonly TargetEnds[], sites: Sites): string[][] {
  return targets
    .filter(({ isZoneUncertain }) => !isZoneUncertain)
    .map(({ hosts, standIns }) => [...hosts, ...standIns].filter((end) => sites.of(end) !== undefined))
    .filter((ends) => ends.length > 0);
}

export function findTargetZone(targets: readonly TargetEnds[], nodes: readonly string[], sites: Sites): TargetZone {
  const located = locatedEnds(targets, sites);
  const isOutside = (node: string) => located.some((ends) => ends.every((end) => sites.isInOtherZone(node, end)));
  const outsiders = new Set(nodes.filter(isOutside));
  const countZones = (names: readonly string[]) => new Set(names.flatMap((name) => sites.of(name)?.zone ?? [])).size;
  const zones = countZones(nodes);
  const isInEveryZone = zones > 1 && located.some((ends) => countZones(ends) >= zones);
  const lacksLabels = nodes.some((node) => sites.of(node)?.isLabelled === false);
  return {
    outsiders,
    withinUs: Math.max(0, ...located.flat().map((end) => sites.betweenUs(end, end) ?? 0)),
    hasOtherZones: zones > 1,
    hasLostZone: sites.hasLostZone,
    // The survivors of a lost zone can tie, and no label would change that.
    needsLabels: lacksLabels && outsiders.size === 0 && !isInEveryZone && !sites.hasLostZone,
  };
}

/** Returns what an outsider with these score terms loses. It is 0 if its latency already costs it enough. */
export function zonePenaltyPpm(terms: readonly ScoreTermResult[], zone: TargetZone, tolerancePpm: number): number {
  const link = terms.find(({ term }) => term.name === "link");
  if (link === undefined) return 0;
  const totalWeight = terms.reduce((sum, { term }) => (term.name === "dependability" ? sum : sum + term.weight), 0);
  const behindPpm = (PPM * link.term.weight * (termScore(zone.withinUs, link.term) - link.score)) / totalWeight;
  return Math.max(0, Math.round(LEAD_TOLERANCES * tolerancePpm - behindPpm));
}
