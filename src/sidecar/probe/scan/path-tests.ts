/**
 * Tests a link with large packets and with TCP. A failure counts only if a small control probe passes at the same time,
 * and the test is repeated until chance is ruled out.
 */
import { type Handshake, type ScanNetwork, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

/** The tests need no `withFlows`, because their caller has opened the flows. */
export type PathTestNetwork = Pick<ScanNetwork, "exchange" | "handshake">;

/** This is the approximate IP size of a small probe, and the lower bound of the binary search for the path MTU. */
const SMALL_PACKET_BYTES = 160;
/**
 * Each entry is one attempt, and gives the number of copies of the large probe. If ICMP reports a smaller MTU, this
 * host learns it from the first attempt and the peer from the second. The third is then fragmented, and passes.
 */
const COPIES_PER_FULL_SIZE_ATTEMPT = [1, 3, 3, 3];
const COPIES_PER_BISECTION_ATTEMPT = [3];
/** Each entry is one attempt, and gives the number of parallel handshakes. */
const HANDSHAKES_PER_TCP_ATTEMPT = [1, 3, 3];

/**
 * Returns the size of the largest IP packet, up to `bytes`, that passes on this flow, or undefined if the link failed
 * during the test. `known` is the previous result, which saves the bisection if it still holds.
 */
export async function largestPacket(
  network: PathTestNetwork,
  target: ScanTarget,
  { flow, bytes, known }: { flow: number; bytes: number; known?: number | undefined },
): Promise<number | undefined> {
  const passes = async (size: number, attempts: readonly number[]): Promise<boolean | undefined> => {
    for (const copies of attempts) {
      const large = Array.from({ length: copies }, () => ({ flow, bytes: size }));
      const controls = Array.from({ length: copies }, () => ({ flow }));
      const replies = await network.exchange(target, [...large, ...controls]).replies;
      if (replies?.includes(true) !== true) return undefined;
      if (replies.slice(0, copies).includes(true)) return true;
    }
    return false;
  };
  const doesFullPass = await passes(bytes, COPIES_PER_FULL_SIZE_ATTEMPT);
  if (doesFullPass !== false) return doesFullPass && bytes;
  let passing = SMALL_PACKET_BYTES;
  let failing = bytes;
  const guesses = known === undefined ? [] : [known, known + 1];
  while (failing - passing > 1) {
    const size = guesses.find((guess) => guess > passing && guess < failing) ?? Math.floor((passing + failing) / 2);
    const result = await passes(size, COPIES_PER_BISECTION_ATTEMPT);
    if (result === undefined) return undefined;
    if (result) passing = size;
    else failing = size;
  }
  return passing;
}

/** Tries a TCP handshake with the peer's gossip port. The result is `blocked` only if probes pass meanwhile. */
export async function testTcp(network: PathTestNetwork, target: ScanTarget): Promise<Handshake> {
  const { gossip } = target;
  if (gossip === undefined) return "unknown";
  for (const copies of HANDSHAKES_PER_TCP_ATTEMPT) {
    const results = await Promise.all(Array.from({ length: copies }, () => network.handshake(gossip)));
    const result = results.find((each) => each !== "blocked");
    if (result !== undefined) return result;
    const control = await network.exchange(target, [{ flow: STEADY_FLOW }, { flow: STEADY_FLOW }]).replies;
    if (control?.includes(true) !== true) return "unknown";
  }
  return "blocked";
}
