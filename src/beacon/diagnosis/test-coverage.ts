/** Summarizes what was tested on the links, which is the evidence for reporting the network as good. Pure. */
import type { LinkView } from "../quality/links.js";
import { omitUndefined } from "../omit-undefined.js";

export interface LinkTestSummary {
  /** No link loses more than this, with 95 % confidence. */
  maxLossRatio: number;
  /** This counts the links without a successful scan, such as those to nodes with release 0.1 or 0.2. */
  unscanned: number;
  /** Every scanned link passed packets of `packetBytes` bytes, and was tried with at least `paths` flows. */
  packetBytes?: number;
  paths?: number;
  /** The field is true if a TCP handshake succeeded on every scanned link. */
  tcp: boolean;
  slowest?: { from: string; to: string; rttUs: number };
}

/** Returns undefined if there is no link. */
export function summarizeLinkTests(links: readonly LinkView[]): LinkTestSummary | undefined {
  if (links.length === 0) return undefined;
  const tested: LinkTestSummary = { maxLossRatio: 0, unscanned: 0, tcp: true };
  let packetBytes = Infinity;
  let paths = Infinity;
  for (const { a, b, fromA, fromB, rtt } of links) {
    const reports = [fromA?.half, fromB?.half].filter((report) => report !== undefined);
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
    tested.tcp &&= scans.some(({ tcp }) => tcp);
  }
  if (tested.unscanned === links.length) return { ...tested, tcp: false };
  return omitUndefined({ ...tested, packetBytes, paths });
}
