/** Summarizes what was tested on the links, which is the evidence for reporting the network as good. Pure. */
import type { LinkView } from "../../quality/links.js";
import { omitUndefined } from "../../../base/omit-undefined.js";

/** The links' tests leave this out, but peers call a container on each client that has a suitable one. */
export const CONTAINER_BRIDGES = "containers' bridges";

/** The test of TCP sends no data, and all tests of links use one address of each node. */
export const NEVER_TESTED = [
  "large transfers",
  "bandwidth",
  "other addresses and ports",
  CONTAINER_BRIDGES,
  "overlays",
  "DNS",
  "each client's path to a database",
  "other datacenters",
];

export interface LinkTestSummary {
  /** No link loses more than this, with 95 % confidence. */
  maxLossRatio: number;
  /** The number of links without a successful scan, such as those to nodes with --probe-scans off. */
  unscanned: number;
  /** Every scanned link passed packets of `packetBytes` bytes, and was tried with at least `paths` flows. */
  packetBytes?: number;
  paths?: number;
  /** True if a TCP handshake succeeded in every direction that was scanned. */
  tcp: boolean;
  slowest?: { from: string; to: string; rttUs: number };
  /** A node that is far from all its peers, at least `rttUs`, while the other nodes are near each other. */
  farNode?: { node: string; rttUs: number };
}

/** A far node's fastest link takes this many times as long as any link of the other nodes, and this much longer. */
const FAR_NODE_FACTOR = 2;
const FAR_NODE_EXTRA_US = 5_000;

/** Returns undefined if there is no link. */
export function summarizeLinkTests(links: readonly LinkView[]): LinkTestSummary | undefined {
  if (links.length === 0) return undefined;
  const tested: LinkTestSummary = { maxLossRatio: 0, unscanned: 0, tcp: true };
  let packetBytes = Infinity;
  let paths = Infinity;
  for (const { a, b, fromA, fromB, rtt } of links) {
    const reports = [fromA?.report, fromB?.report].filter((report) => report !== undefined);
    const sent = reports.reduce((sum, report) => sum + report.sent, 0);
    const lost = reports.reduce((sum, report) => sum + report.sent - report.received, 0);
    // This approximates the upper bound of a Poisson count, and is the rule of three if nothing was lost.
    tested.maxLossRatio = Math.min(1, Math.max(tested.maxLossRatio, (lost + 2 * Math.sqrt(lost) + 3) / sent));
    if (rtt !== undefined && rtt.p50Us > (tested.slowest?.rttUs ?? -1))
      tested.slowest = { from: a.name, to: b.name, rttUs: rtt.p50Us };
    const scans = reports.flatMap(({ scanned }) => (scanned?.packetBytes === undefined ? [] : [scanned]));
    if (scans.length === 0) {
      tested.unscanned += 1;
      continue;
    }
    packetBytes = Math.min(packetBytes, Math.max(...scans.map((scan) => scan.packetBytes ?? 0)));
    paths = Math.min(paths, Math.max(...scans.map((scan) => scan.paths)));
    tested.tcp &&= scans.every(({ tcp }) => tcp);
  }
  const ends = tested.slowest === undefined ? [] : [tested.slowest.from, tested.slowest.to];
  const [farNode] = ends.flatMap((node) => distanceIfFar(node, links) ?? []);
  if (farNode !== undefined) tested.farNode = farNode;
  if (tested.unscanned === links.length) return { ...tested, tcp: false };
  return omitUndefined({ ...tested, packetBytes, paths });
}

function distanceIfFar(node: string, links: readonly LinkView[]): LinkTestSummary["farNode"] {
  let [nearestUs, ownLinks] = [Infinity, 0];
  let othersUs: number | undefined;
  for (const { a, b, rtt } of links) {
    if (rtt === undefined) continue;
    if (a.name !== node && b.name !== node) othersUs = Math.max(othersUs ?? 0, rtt.p50Us);
    else [nearestUs, ownLinks] = [Math.min(nearestUs, rtt.p50Us), ownLinks + 1];
  }
  if (othersUs === undefined || ownLinks < 2) return undefined;
  const isFar = nearestUs >= Math.max(othersUs * FAR_NODE_FACTOR, othersUs + FAR_NODE_EXTRA_US);
  return isFar ? { node, rttUs: nearestUs } : undefined;
}
