/** What a good verdict rests on: what was tested on each of its links. Pure. */
import type { LinkView } from "../quality/links.js";
import { omitUndefined } from "../omit-undefined.js";

export interface Tested {
  /** No link loses more than this, with 95 % confidence. */
  maxLossRatio: number;
  /** How many links no scan has got through, such as those with hosts of earlier releases. */
  unscanned: number;
  /** What holds for each of the other links: the size of the packets that passed, and the flows that were tried. */
  packetBytes?: number;
  paths?: number;
  /** Whether a TCP handshake succeeded on each of those links. */
  tcp: boolean;
  slowest?: { from: string; to: string; rttUs: number };
}

/** Undefined without a link. */
export function testedOf(links: readonly LinkView[]): Tested | undefined {
  if (links.length === 0) return undefined;
  const tested: Tested = { maxLossRatio: 0, unscanned: 0, tcp: true };
  let [packetBytes, paths] = [Infinity, Infinity];
  for (const { a, b, fromA, fromB, rtt } of links) {
    const halves = [fromA?.half, fromB?.half].filter((half) => half !== undefined);
    const sent = halves.reduce((sum, half) => sum + half.sent, 0);
    const lost = halves.reduce((sum, half) => sum + half.sent - half.received, 0);
    // This approximates the upper bound of a Poisson count, and is the rule of three if nothing was lost.
    tested.maxLossRatio = Math.min(1, Math.max(tested.maxLossRatio, (lost + 2 * Math.sqrt(lost) + 3) / sent));
    if (rtt !== undefined && rtt.p50Us > (tested.slowest?.rttUs ?? -1))
      tested.slowest = { from: a.name, to: b.name, rttUs: rtt.p50Us };
    const scans = halves.flatMap(({ scanned }) => (scanned?.packetBytes === undefined ? [] : [scanned]));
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
