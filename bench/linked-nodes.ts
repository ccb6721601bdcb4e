/** Links as a real cluster has them: each node probes eight others, and is probed by as many. All are agreed. */
import type { SignedLinkHalf } from "../src/beacon/records/record.js";
import { bothEnds, type Fate, halfAbout, keyOf, recordOf, reflecting } from "../test/harness/links.js";

/** How far after a node those stand that it probes. */
const PEERS = [1, 2, 4, 8, 16, 32, 64, 128];
/** Five minutes of them, and those that the exchanges are about: as `publishedChunks` of sidecar/probe. */
const PROBES = 304;
const PUBLISHED = 224;

/** What a node signs at a time. Nodes are numbered from 1: `node-1` has the key of `identity(1)`. */
export function linksIn(count: number): (node: number, endMs: number) => SignedLinkHalf[] {
  const { sender, reflector } = bothEnds(Array.from<Fate>({ length: PUBLISHED }).fill("back"));
  const [outgoing, incoming] = [recordOf(sender, PUBLISHED), recordOf(reflector, PUBLISHED)];
  const [probed, answered] = [halfAbout(1, { sent: PROBES, outgoing, faults: [] }), reflecting(1, incoming)];
  const keys = Array.from({ length: count }, (_, i) => keyOf(i + 1));
  return (node, endMs) => {
    const at = (step: number): number => (node - 1 + step + 128 * count) % count;
    const [peers, observers] = [new Set(PEERS.map(at)), new Set(PEERS.map((step) => at(-step)))];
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
