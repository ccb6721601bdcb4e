/**
 * Estimates latencies that depend neither on which peers a node happens to probe, nor on the noise of single links.
 * Nodes are grouped by single-linkage clustering, and each group is divided by zone into sites. A zone never joins
 * nodes, so a slow node stays a site of its own. A pair gets the median of the probed links between its two sites.
 */
import { groupByKey } from "../../../base/group-by.js";
import { median } from "../../../beacon/quality/statistics.js";
import { weightedMedianUs, zoneWeight } from "../../../beacon/quality/zones/zone-median.js";
import { guessZones } from "./guessed-zones.js";
import type { LossyBoundary } from "./lossy-zones.js";
import { type TimedLink, withEstimatedExactTimes } from "./mixed-clocks.js";
import type { Nearest } from "./nearest.js";

/** A link that is faster than this joins its ends into one group. */
const JOIN_RTT_US = 2_000;
/** Nodes that were in one group stay so up to this round-trip time, which is the hysteresis. */
const LEAVE_RTT_US = 3_000;
/** A link that takes this much longer than twice its sites' median is slow itself, and keeps its own value. */
const OUTLIER_MARGIN_US = 5_000;
/**
 * A site keeps its latency until that changes by more than this share. A rule such as `max_latency_ms` has no hysteresis,
 * so each new sample of links could otherwise refuse or admit a whole site that is near the limit.
 */
const DEADBAND_SHARE = 0.1;
/** The hysteresis for "farther": a zone becomes so at `enter` more minimum round trip, and stays so down to `leave`. */
const FARTHER_BY_US = { enter: 150, leave: 75 };

interface Site {
  zone: string | undefined;
  nodes: readonly string[];
  /** The nodes of the site's latency group. Sites that differ only by zone share the same set. */
  group: ReadonlySet<string>;
  isLabelled: boolean;
  rttUsTo: Map<Site, number>;
  /** The lowest minimum round trip of the links to each site, including this one. */
  minUsTo: Map<Site, number>;
  /** The zones that are measurably farther from this site than its neighbours are. */
  fartherZones: ReadonlySet<string | undefined>;
  medianUs?: number | undefined;
}

export interface Sites {
  /** Returns undefined if none of the node's links is probed. */
  of(node: string): Site | undefined;
  /** Returns the nodes of the zone's largest site. Sites of equal size are joined, unless one is clearly slower. */
  largestIn(zone: string): readonly string[];
  /** Returns undefined if no link between the nodes' two sites is probed. */
  betweenUs(a: string, b: string): number | undefined;
  /** Returns the median latency from the node's site to the cluster's nodes. */
  medianUs(node: string): number | undefined;
  /** Returns a jitter that is comparable with the other nodes', or undefined if the measured ones are so already. */
  jitterUs(node: string): number | undefined;
  /** Returns false in doubt. A Nomad datacenter can be a role, such as `web`, so it must also be measurably farther. */
  isInOtherZone(node: string, target: string): boolean;
  /** The guessed zones of the nodes that have none. */
  guesses: ReadonlyMap<string, Nearest>;
  /** True if every client of some zone is down or ineligible. */
  hasLostZone: boolean;
  lossyBoundaries: readonly LossyBoundary[];
}

/** Maps a node and one of its peers to their round-trip time in microseconds. */
type ProbedPairs = ReadonlyMap<string, ReadonlyMap<string, number>>;

export interface SiteInputs {
  links: readonly TimedLink[];
  /** Each node's zone. */
  zones: ReadonlyMap<string, string | undefined>;
  /** The nodes whose zone is from a label or from the cloud, and not only their Nomad datacenter. */
  labelled: ReadonlySet<string>;
  hasLostZone?: boolean;
  lossyBoundaries?: readonly LossyBoundary[];
  /** Monotonic time. */
  atMs: number;
}

/** `before` is the result of the previous call. */
export function findSites(inputs: SiteInputs, before?: Sites): Sites {
  const { zones, labelled, hasLostZone = false, lossyBoundaries = [], atMs } = inputs;
  const estimated = withEstimatedExactTimes(inputs.links, zones);
  const links = estimated ?? inputs.links;
  const jittersUs = pairsOf(estimated ?? [], "jitterUs");
  const probed = pairsOf(links, "rttUs");
  const minUs = pairsOf(links, "minUs");
  const guesses = guessZones(minUs, zones, before?.guesses, atMs);
  const zoneOf = (node: string) => zones.get(node) ?? guesses.get(node)?.name;
  const sites = linkedGroups(probed, before).flatMap((group) =>
    [...groupByKey([...group], zoneOf)].map(([zone, nodes]): Site => ({
      zone,
      nodes,
      group,
      isLabelled: nodes.some((node) => labelled.has(node)),
      rttUsTo: new Map(),
      minUsTo: new Map(),
      fartherZones: new Set(),
    })),
  );
  sites.sort((a, b) => b.nodes.length - a.nodes.length);
  const byNode = new Map(sites.flatMap((site) => site.nodes.map((node) => [node, site])));
  for (const site of sites) measureSite(site, byNode, probed, minUs);
  for (const site of sites) site.fartherZones = fartherZones(site, before);
  const weights = weightsOf(sites);
  for (const site of sites) site.medianUs = withDeadband(medianOverSitesUs(site, weights), site, before);
  return {
    of: (node) => byNode.get(node),
    largestIn: (zone) => {
      const all = sites.filter((site) => site.zone === zone);
      const certain = all.filter(({ nodes }) => nodes.some((node) => guesses.get(node)?.isClear !== false));
      const parts = certain.length > 0 ? certain : all;
      const tied = parts.filter(({ nodes }) => nodes.length === parts[0]?.nodes.length);
      const limitUs = Math.min(...tied.map(fastestUs)) + LEAVE_RTT_US;
      return tied.filter((site) => fastestUs(site) <= limitUs).flatMap(({ nodes }) => nodes);
    },
    betweenUs: (a, b) => {
      const other = byNode.get(b);
      const usualUs = other && byNode.get(a)?.rttUsTo.get(other);
      const ownUs = probed.get(a)?.get(b) ?? 0;
      return usualUs !== undefined && ownUs > 2 * usualUs + OUTLIER_MARGIN_US ? ownUs : usualUs;
    },
    medianUs: (node) => byNode.get(node)?.medianUs,
    jitterUs: (node) => median([...(jittersUs.get(node)?.values() ?? [])]),
    isInOtherZone: (node, target) => {
      const [own, home] = [byNode.get(node), byNode.get(target)];
      if (own?.zone === undefined || home?.zone === undefined || own.zone === home.zone) return false;
      if (guesses.get(target)?.isClear === false) return false;
      return (own.isLabelled && home.isLabelled) || home.fartherZones.has(own.zone);
    },
    guesses,
    hasLostZone,
    lossyBoundaries,
  };
}

function pairsOf(links: readonly TimedLink[], field: "rttUs" | "minUs" | "jitterUs"): ProbedPairs {
  const pairs = new Map<string, Map<string, number>>();
  for (const { a, b, [field]: us } of links) {
    if (us === undefined) continue;
    pairs.getOrInsertComputed(a, () => new Map()).set(b, us);
    pairs.getOrInsertComputed(b, () => new Map()).set(a, us);
  }
  return pairs;
}

function linkedGroups(probed: ProbedPairs, before: Sites | undefined): Set<string>[] {
  const groups: Set<string>[] = [];
  const ungrouped = new Set(probed.keys());
  for (const first of ungrouped) {
    const group = new Set([first]);
    // The loop also visits the nodes that it adds, which makes it a breadth-first search.
    for (const node of group) {
      ungrouped.delete(node);
      const former = before?.of(node)?.group;
      for (const [peer, rttUs] of probed.get(node) ?? [])
        if (rttUs < (former?.has(peer) === true ? LEAVE_RTT_US : JOIN_RTT_US)) group.add(peer);
    }
    groups.push(group);
  }
  return groups;
}

function measureSite(site: Site, byNode: ReadonlyMap<string, Site>, probed: ProbedPairs, minUs: ProbedPairs): void {
  const links = site.nodes.flatMap((node) => [...(probed.get(node) ?? [])]);
  // A site of one node has no link within itself.
  site.rttUsTo.set(site, 0);
  for (const [other, toOther] of groupByKey(links, ([peer]) => byNode.get(peer) as Site))
    site.rttUsTo.set(other, median(toOther.map(([, rttUs]) => rttUs)) ?? 0);
  for (const [peer, us] of site.nodes.flatMap((node) => [...(minUs.get(node) ?? [])])) {
    const other = byNode.get(peer) as Site;
    site.minUsTo.set(other, Math.min(us, site.minUsTo.get(other) ?? us));
  }
}

function fastestUs({ minUsTo }: Site): number {
  return Math.min(...minUsTo.values());
}

/**
 * Returns the zones whose fastest link is slower than the site's own links. A datacenter that is only a role, such as
 * `web`, has nodes beside the site, and so does not count.
 */
function fartherZones(home: Site, before: Sites | undefined): Set<string | undefined> {
  // A zone that is not measured at present stays as it was.
  const farther = new Set(
    home.nodes.map((node) => before?.of(node)).find((one) => one?.zone === home.zone)?.fartherZones,
  );
  for (const [zone, parts] of groupByKey([...home.minUsTo], ([other]) => other.zone)) {
    // A site of one node has no link within itself, so the other zone shows how near neighbours are.
    const references = home.minUsTo.has(home) ? [home] : [home, ...parts.map(([other]) => other)];
    const extraUs = Math.min(...parts.map(([, us]) => us)) - Math.min(...references.map(fastestUs));
    if (extraUs >= FARTHER_BY_US.enter) farther.add(zone);
    else if (extraUs < FARTHER_BY_US.leave) farther.delete(zone);
  }
  return farther;
}

/** A site weighs as a zone does, unless it is a single slow node. */
function weightsOf(sites: readonly Site[]): Map<Site, number> {
  const largest = Math.max(...sites.map(({ nodes }) => nodes.length));
  const isSlowNode = (site: Site) =>
    site.nodes.length === 1 &&
    (site.zone === undefined || sites.some((other) => other !== site && other.zone === site.zone));
  return new Map(sites.map((site) => [site, isSlowNode(site) ? 1 : zoneWeight(site.nodes.length, largest)]));
}

function withDeadband(nowUs: number | undefined, { nodes }: Site, before: Sites | undefined): number | undefined {
  const formerUs = median(nodes.flatMap((node) => before?.medianUs(node) ?? []));
  if (nowUs === undefined || formerUs === undefined) return nowUs;
  return Math.abs(nowUs - formerUs) <= DEADBAND_SHARE * formerUs ? formerUs : nowUs;
}

function medianOverSitesUs(site: Site, weights: ReadonlyMap<Site, number>): number | undefined {
  const values = [...site.rttUsTo]
    .map(([other, us]) => ({ other, us, weight: weights.get(other) as number }))
    // A single node's distance from itself says nothing.
    .filter(({ other, weight }) => other !== site || weight > 1);
  return weightedMedianUs(values);
}
