/**
 * Estimates latencies that do not depend on which peers a node happens to probe. With two zones, the median of a node's
 * probed links jumps between near and far whenever its peers are resampled. So nodes are grouped into sites by
 * single-linkage clustering, and a pair that is not probed gets the median of the probed links between its two sites.
 */
import { median } from "../../../beacon/quality/statistics.js";

/** A link that is faster than this joins its ends into one site. */
const SAME_SITE_RTT_US = 2_000;

export interface TimedLink {
  a: string;
  b: string;
  rttUs: number;
}

export interface SiteLatencies {
  /** Returns undefined if no link between the nodes' sites is probed. */
  betweenUs(a: string, b: string): number | undefined;
  /** Returns the median over all other nodes. If all pairs are probed, that is the node's usual latency. */
  medianUs(node: string): number | undefined;
}

interface Site {
  nodes: Set<string>;
  rttUsTo: Map<Site, number>;
}
/** Maps a node and one of its peers to their round-trip time in microseconds. */
type ProbedPairs = ReadonlyMap<string, ReadonlyMap<string, number>>;

export function siteLatencies(links: readonly TimedLink[]): SiteLatencies {
  const probed = new Map<string, Map<string, number>>();
  for (const { a, b, rttUs } of links) {
    probed.set(a, (probed.get(a) ?? new Map<string, number>()).set(b, rttUs));
    probed.set(b, (probed.get(b) ?? new Map<string, number>()).set(a, rttUs));
  }
  const sites = findSites(probed);
  for (const site of new Set(sites.values())) measureSite(site, sites, probed);
  return {
    betweenUs: (a, b) => {
      const other = sites.get(b);
      return probed.get(a)?.get(b) ?? (other && sites.get(a)?.rttUsTo.get(other));
    },
    medianUs: (node) => {
      const own = probed.get(node) ?? new Map<string, number>();
      const counted = [node, ...own.keys()];
      const estimates = [...(sites.get(node)?.rttUsTo ?? [])].map(([{ nodes }, rttUs]) => ({
        rttUs,
        weight: nodes.size - counted.filter((name) => nodes.has(name)).length,
      }));
      return weightedMedianUs([...estimates, ...[...own.values()].map((rttUs) => ({ rttUs, weight: 1 }))]);
    },
  };
}

/** Returns the site of each node. */
function findSites(probed: ProbedPairs): Map<string, Site> {
  const sites = new Map<string, Site>();
  for (const first of probed.keys()) {
    if (sites.has(first)) continue;
    const site: Site = { nodes: new Set([first]), rttUsTo: new Map() };
    // The loop also visits the nodes that it adds, which makes it a breadth-first search.
    for (const node of site.nodes) {
      sites.set(node, site);
      for (const [peer, rttUs] of probed.get(node) ?? []) if (rttUs < SAME_SITE_RTT_US) site.nodes.add(peer);
    }
  }
  return sites;
}

function measureSite(site: Site, sites: ReadonlyMap<string, Site>, probed: ProbedPairs): void {
  const samples = new Map<Site, number[]>();
  for (const node of site.nodes) {
    for (const [peer, rttUs] of probed.get(node) ?? []) {
      const other = sites.get(peer) as Site;
      if (!samples.has(other)) samples.set(other, []);
      samples.get(other)?.push(rttUs);
    }
  }
  for (const [other, rttsUs] of samples) site.rttUsTo.set(other, median(rttsUs) as number);
}

function weightedMedianUs(values: readonly { rttUs: number; weight: number }[]): number | undefined {
  let remaining = values.reduce((sum, { weight }) => sum + weight, 0) / 2;
  for (const { rttUs, weight } of values.toSorted((a, b) => a.rttUs - b.rttUs)) {
    remaining -= weight;
    if (remaining <= 0) return rttUs;
  }
  return undefined;
}
