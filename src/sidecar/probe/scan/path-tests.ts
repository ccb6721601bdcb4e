/**
 * The tests of a link beside its rounds: large packets and TCP. Each failure counts only if a small probe passes at
 * the same time, and is repeated until chance is ruled out.
 */
import { type Handshake, type ScanNetwork, type ScanTarget, STEADY_FLOW } from "./scan-network.js";

/** The IP packet of a small probe has about so many bytes. */
const SMALL_BYTES = 160;
/**
 * How many copies of a large probe each attempt has. If ICMP reports a smaller MTU, the first attempt teaches it to this
 * host and the second one to the peer. The third one is then fragmented, and passes.
 */
const SIZE_ATTEMPTS = [1, 3, 3, 3];
const BISECTION_ATTEMPTS = [3];
/** How many handshakes each attempt has. */
const TCP_ATTEMPTS = [1, 3, 3];

/**
 * The size of the largest IP packet that passes on this flow, up to `bytes`. Undefined if the link failed during the
 * test. `known`: the last result, which saves the bisection if it still holds.
 */
export async function largestPacket(
  network: ScanNetwork,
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
  const doesFullPass = await passes(bytes, SIZE_ATTEMPTS);
  if (doesFullPass !== false) return doesFullPass && bytes;
  let [passing, failing] = [SMALL_BYTES, bytes];
  const guesses = known === undefined ? [] : [known, known + 1];
  while (failing - passing > 1) {
    const size = guesses.find((guess) => guess > passing && guess < failing) ?? Math.floor((passing + failing) / 2);
    const result = await passes(size, BISECTION_ATTEMPTS);
    if (result === undefined) return undefined;
    if (result) passing = size;
    else failing = size;
  }
  return passing;
}

/** A TCP handshake with the peer's gossip port. It is `blocked` only if probes pass meanwhile. */
export async function testTcp(network: ScanNetwork, target: ScanTarget): Promise<Handshake> {
  const { gossip } = target;
  if (gossip === undefined) return "unknown";
  for (const copies of TCP_ATTEMPTS) {
    const results = await Promise.all(Array.from({ length: copies }, () => network.handshake(gossip)));
    const result = results.find((each) => each !== "blocked");
    if (result !== undefined) return result;
    const control = await network.exchange(target, [{ flow: STEADY_FLOW }, { flow: STEADY_FLOW }]).replies;
    if (control?.includes(true) !== true) return "unknown";
  }
  return "blocked";
}
