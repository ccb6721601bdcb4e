/** Defines the key that marks a client's ranks as borrowed. It is in the client's metadata, so it outlasts any leader. */
import { RANK, type Rank, ranksInMeta } from "../rank.js";

/** The value is the time at which the loan ends at the latest, or `OPEN_ENDED`. */
export const LOAN_KEY = "unique.ibrl.borrowed_until";
const OPEN_ENDED = "measured";

/** Takes Unix time, or Infinity. */
export function loanMark(endsAtMs: number): string {
  return endsAtMs === Infinity ? OPEN_ENDED : new Date(endsAtMs).toISOString();
}

/** Returns undefined without a mark. An invalid mark counts as expired, so that the leader removes it. */
export function loanEndInMeta(meta: ReadonlyMap<string, string>): number | undefined {
  const mark = meta.get(LOAN_KEY);
  if (mark === undefined) return undefined;
  return mark === OPEN_ENDED ? Infinity : Date.parse(mark) || -Infinity;
}

/** Returns the ranks that a client would have without its loan. */
export function ownRanksInMeta(meta: ReadonlyMap<string, string>): Rank[] {
  return [...ranksInMeta(meta).values()].map((rank) => (meta.has(LOAN_KEY) ? RANK.noData : rank));
}
