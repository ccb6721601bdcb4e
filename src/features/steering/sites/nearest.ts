/** Chooses the place that is nearest to a host, and keeps that choice against noise. It is pure. */

/** Equally distant nodes' minimum round trips differ by less than this. */
export const CLEAR_LEAD_US = 200;
/** The share of the round trip that another place must also save, and for how long, to replace a clear choice. */
const CHALLENGE = { share: 0.2, forMs: 600_000 };

export interface Nearest {
  name: string;
  /** True once the place has led all others by `CLEAR_LEAD_US`. */
  isClear: boolean;
  /** The place that has been clearly nearer since this time. */
  challenger?: { name: string; sinceMs: number };
}

/** `minUsByName` has the minimum round trip to each measured place. `before` is the result of the previous call. */
export function settleNearest(
  minUsByName: ReadonlyMap<string, number>,
  before: Nearest | undefined,
  atMs: number,
): Nearest | undefined {
  const [first, second] = [...minUsByName].sort(([, aUs], [, bUs]) => aUs - bUs);
  const kept = before && { name: before.name, isClear: before.isClear };
  if (first === undefined) return kept;
  const [name, minUs] = first;
  const leader = { name, isClear: second !== undefined && second[1] - minUs >= CLEAR_LEAD_US };
  if (kept === undefined) return leader;
  const keptUs = minUsByName.get(kept.name);
  if (keptUs === undefined) return kept;
  // A clear choice replaces an unclear one at once, because the unclear one may come from incomplete measurements.
  if (leader.isClear && !kept.isClear) return leader;
  if (keptUs - minUs < Math.max(CLEAR_LEAD_US, CHALLENGE.share * keptUs)) return kept;
  const challenger = before?.challenger?.name === name ? before.challenger : { name, sinceMs: atMs };
  return atMs - challenger.sinceMs >= CHALLENGE.forMs ? leader : { challenger, ...kept };
}
