/**
 * Selects which nodes observe a node for its reputation. With up to 101 nodes, every node observes all others. In a
 * larger cluster each node has about 100 observers, sampled with a random seed that the node signs and changes daily.
 * Other nodes could not know the seed when they chose their names. docs/explain/reputation.md describes the guarantees.
 * Pure, and uses integers only.
 */
import { createHmac, hash } from "node:crypto";
import { DAY_MS } from "../../base/text/time-text.js";

export const OBSERVERS_PER_NODE = 100;

/** The next seed is published this long before it takes effect, so that the new observers can start probing. */
const SEED_LEAD_TIME_MS = 7_200_000;

/** Returns whether `observer` is sampled for `subject`, given the subject's seed and the number of nodes. */
export function isSampledObserver(observer: string, subject: string, seed: string | undefined, nodes: number): boolean {
  if (nodes <= OBSERVERS_PER_NODE + 1) return true;
  return (
    seed !== undefined &&
    Number.parseInt(hash("sha256", `${seed} ${subject} ${observer}`).slice(0, 8), 16) * (nodes - 1) <
      OBSERVERS_PER_NODE * 2 ** 32
  );
}

/**
 * Returns the seeds for a node's state: the current one, and shortly before it ends also the next one. They derive from
 * the secret, so they survive a restart, and each node changes its seed at a different time of day.
 */
export function observerSeeds(secret: Uint8Array, nowMs: number): string[] {
  const derive = (what: string): string =>
    createHmac("sha256", secret).update(`hypercore-ibrl draw ${what}`).digest("hex").slice(0, 16);
  const sinceMs = nowMs + (Number.parseInt(derive("hour").slice(0, 8), 16) % DAY_MS);
  return [...new Set([sinceMs, sinceMs + SEED_LEAD_TIME_MS].map((ms) => derive(String(Math.floor(ms / DAY_MS)))))];
}
