/**
 * Builds link reports like those of a real cluster: each node probes eight peers and is probed by eight. The two ends
 * of every link agree.
 */
import type { SignedLinkReport } from "../src/beacon/records/record.js";
import { bothEnds, type Fate, linkReportAbout, keyOf, recordOf, reflectorLinkReport } from "../test/harness/links.js";

/** A node probes the nodes whose numbers are higher than its own by these offsets, wrapping around. */
const PEER_OFFSETS = [1, 2, 4, 8, 16, 32, 64, 128];
/**
 * A report covers five minutes of probes. It has per-probe records for `PUBLISHED_PROBES` of them, like the window that
 * `SignedLinks` in sidecar/probe selects.
 */
const SENT_PROBES = 304;
const PUBLISHED_PROBES = 224;

/**
 * Returns a function that gives the link reports that a node signs at `endMs`. Nodes are numbered from 1, and `node-1`
 * has the key of `identity(1)`.
 */
export function linksIn(count: number): (node: number, endMs: number) => SignedLinkReport[] {
  const { sender, reflector } = bothEnds(Array.from<Fate>({ length: PUBLISHED_PROBES }).fill("back"));
  const [outgoing, incoming] = [recordOf(sender, PUBLISHED_PROBES), recordOf(reflector, PUBLISHED_PROBES)];
  const [probed, answered] = [
    linkReportAbout(1, { sent: SENT_PROBES, outgoing, faults: [] }),
    reflectorLinkReport(1, incoming),
  ];
  const keys = Array.from({ length: count }, (_, i) => keyOf(i + 1));
  return (node, endMs) => {
    const at = (step: number): number => (node - 1 + step + 128 * count) % count;
    const [peers, observers] = [new Set(PEER_OFFSETS.map(at)), new Set(PEER_OFFSETS.map((step) => at(-step)))];
    return [...new Set([...peers, ...observers])]
      .filter((i) => i !== node - 1)
      .map((i) => ({
        ...(peers.has(i) ? probed : answered),
        ...(observers.has(i) ? { incoming } : {}),
        peer: `node-${String(i + 1)}`,
        peerKey: keys[i] ?? "",
        startMs: endMs - 300_000,
        endMs,
      }));
  };
}
