/** Tracks the policies whose ranks were current once, and are not now. It does no I/O. */
import { shortenOutsideCommands } from "../../../base/text/shell-word.js";
import { isPattern } from "../ranks/policies/ranked-names.js";
import { findRankStatus, type RankStatus } from "../ranks/rank-status.js";
import { MAX_REASON_LENGTH, seenNow, type StoredNotices } from "./stored-notices.js";

/** The status line names frozen ranks after this time, which outlasts a failover. The message waits for WAIT_MS. */
const SHOW_AFTER_MS = 120_000;
const WAIT_MS = 600_000;
/**
 * The delay of the notice about a second primary, which is longer than two primaries overlap in a planned switchover.
 * It counts from the second primary's appearance, because the ranks may have been frozen earlier for another reason.
 */
const SECOND_PRIMARY_WAIT_MS = 120_000;

type FrozenRanks = Pick<StoredNotices, "frozenRanks" | "provenPolicies">;

/** An entry ends when its ranks are current, or when the leader no longer ranks by its policy, unless that is `lost`. */
export function reviewFrozenRanks(
  before: FrozenRanks,
  statuses: readonly RankStatus[],
  lost: FrozenRanks["frozenRanks"],
  nowMs: number,
): FrozenRanks {
  // A policy with a second primary has found its target too, even if no round here has seen its ranks current.
  const working = statuses.filter(
    (one) => (one.problem === undefined || one.hasSecondPrimary) && !isPattern(one.policy),
  );
  const provenPolicies = [...new Set([...before.provenPolicies, ...working.map(({ policy }) => policy)])].filter(
    (policy) => findRankStatus(statuses, policy) !== undefined && lost.every((one) => one.policy !== policy),
  );
  const frozenRanks = provenPolicies.flatMap((policy) => {
    const { problem, hasSecondPrimary, isHeld } = findRankStatus(statuses, policy) ?? {};
    // Held clients have a notice of their own.
    if (problem === undefined || isHeld) return [];
    const known = before.frozenRanks.find((one) => one.policy === policy);
    const timing = seenNow(known, WAIT_MS, nowMs);
    const isShown = nowMs - timing.sinceMs >= SHOW_AFTER_MS;
    const entry = {
      policy,
      reason: shortenOutsideCommands(problem, MAX_REASON_LENGTH),
      ...timing,
      ...(isShown && { isShown }),
    };
    if (!hasSecondPrimary) return entry;
    const { secondPrimarySinceMs = nowMs } = known ?? {};
    const isDue = entry.isDue || nowMs - secondPrimarySinceMs >= SECOND_PRIMARY_WAIT_MS;
    return { ...entry, secondPrimarySinceMs, isDue };
  });
  return { frozenRanks: [...frozenRanks, ...lost], provenPolicies };
}
