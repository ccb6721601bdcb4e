/**
 * Finds the nodes and pairs of zones whose latency has risen clearly, but too little for a fault. The status line must
 * not call that usual. Only exact times count, because the wait for a CPU varies by more than such a rise. Pure.
 */
import type { LinkView } from "../../quality/links.js";
import { median } from "../../quality/statistics.js";

/**
 * The medians of the risen links of one node, between two zones, or within a zone if both names are the same. Links that
 * have no such place, as between zones without labels, are only counted.
 */
export type LatencyRise = Subject & { rttUs: number; usualUs: number };
type Subject = { node: string } | { zones: readonly [string, string] } | { links: number };

const MIN_RISE_FACTOR = 2;
const MIN_RISE_US = 200;
/** One link does not tell which of its ends has changed. */
const MIN_LINKS_OF_NODE = 2;
/** Links without a place count from this number, unless there are no others, and from this share of all links. */
const MIN_SCATTERED = { links: 2, share: 0.1 };

/** Returns the rises, beginning with the one that covers most links. One that others mostly explain is left out. */
export function findLatencyRises(
  links: readonly LinkView[],
  zoneOf: (node: string) => string | undefined,
): LatencyRise[] {
  const unexplained = new Set(links.filter(hasRisen));
  if (unexplained.size === 0) return [];
  const groups = new Map<string, { subject: Subject; all: LinkView[]; risen: LinkView[] }>();
  for (const link of links.filter(({ usualUs }) => usualUs !== undefined))
    for (const subject of subjectsOf(link, zoneOf)) {
      const key = JSON.stringify(subject);
      const group = groups.get(key) ?? { subject, all: [], risen: [] };
      groups.set(key, group);
      group.all.push(link);
      if (unexplained.has(link)) group.risen.push(link);
    }
  const rises: LatencyRise[] = [];
  for (const { subject, all, risen } of [...groups.values()].sort(
    (a, b) => b.risen.length - a.risen.length || a.all.length - b.all.length,
  )) {
    const count = risen.filter((link) => unexplained.has(link)).length;
    if (count * 2 <= all.length || ("node" in subject && count < MIN_LINKS_OF_NODE)) continue;
    for (const link of risen) unexplained.delete(link);
    rises.push(riseOf(subject, risen));
  }
  const areMany =
    unexplained.size >= Math.max(Math.min(MIN_SCATTERED.links, links.length), MIN_SCATTERED.share * links.length);
  return areMany ? [...rises, riseOf({ links: unexplained.size }, [...unexplained])] : rises;
}

function riseOf(subject: Subject, risen: readonly LinkView[]): LatencyRise {
  const rttUs = median(risen.map(({ rtt }) => rtt?.p50Us)) ?? 0;
  return { ...subject, rttUs, usualUs: median(risen.map(({ usualUs }) => usualUs)) ?? 0 };
}

function hasRisen({ rtt, usualUs = Infinity }: LinkView): boolean {
  return rtt !== undefined && rtt.p50Us >= Math.max(MIN_RISE_FACTOR * usualUs, usualUs + MIN_RISE_US);
}

function subjectsOf({ a, b }: LinkView, zoneOf: (node: string) => string | undefined): Subject[] {
  const [first, second] = [a, b].flatMap(({ name }) => zoneOf(name) ?? []).sort();
  const nodes = [{ node: a.name }, { node: b.name }];
  return first === undefined || second === undefined ? nodes : [...nodes, { zones: [first, second] }];
}
