/** Chooses the few sidecars that test the targets' hosts, so that the load does not grow with the cluster. It is pure. */
import { groupByKey } from "../../../base/group-by.js";
import { isInService, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { MAX_MEASURERS } from "../../../sidecar/view/target-hosts.js";
import type { Sites } from "../sites/site-latencies.js";

const PER_SITE = 2;
const MAX_SITES = MAX_MEASURERS / PER_SITE;
/** Enough that two measurers can confirm a host's fault, even if one or two others have a fault of their own. */
const MIN_MEASURERS = 4;

export interface MeasuringView {
  nodes: readonly NodeView[];
  warned: ReadonlyMap<string, string>;
  sites: Sites;
}

export interface MeasuredSite {
  zone: string | undefined;
  /** The site's nodes that are in service. */
  nodes: readonly string[];
  measurers: readonly string[];
  /**
   * True for a single node that is apart from the rest of its zone, such as a slow one. Hosts are located without
   * waiting for it.
   */
  isStray: boolean;
}

export interface Measurers {
  /** The largest site is first. */
  sites: readonly MeasuredSite[];
  /** False while a new sidecar has no links, and so could belong to a further site. */
  isComplete: boolean;
}

/** The measurers in `before` stay while they are healthy, because a new one starts with an empty window. */
export function chooseMeasurers({ nodes, warned, sites }: MeasuringView, before: readonly string[]): Measurers {
  const running = nodes.filter((view) => isTrusted(view.trust) && isInService(view));
  const able = new Set(
    running.filter(({ name, state }) => state?.record.offersHandshakes && !warned.has(name)).map(({ name }) => name),
  );
  const formerFirst = (a: string, b: string) => Number(before.includes(b)) - Number(before.includes(a));
  const bySite = groupByKey(running.map(({ name }) => name).sort(formerFirst), (node) => sites.of(node));
  const all = [...bySite]
    .flatMap(([site, members]) => (site === undefined ? [] : { zone: site.zone, nodes: members }))
    .sort((a, b) => b.nodes.length - a.nodes.length);
  const candidates = all.slice(0, MAX_SITES).map((site) => site.nodes.filter((node) => able.has(node)));
  const chosen = new Set(candidates.flatMap((ofSite) => ofSite.slice(0, PER_SITE)));
  for (const node of candidates.flat().sort(formerFirst)) if (chosen.size < MIN_MEASURERS) chosen.add(node);
  return {
    sites: all.map((site) => ({
      ...site,
      measurers: site.nodes.filter((node) => chosen.has(node)).sort(),
      isStray:
        site.nodes.length === 1 &&
        all.some(
          ({ zone, nodes: others }) =>
            zone === site.zone && others !== site.nodes && others.some((node) => chosen.has(node)),
        ),
    })),
    isComplete: !bySite.get(undefined)?.some((node) => able.has(node)),
  };
}
