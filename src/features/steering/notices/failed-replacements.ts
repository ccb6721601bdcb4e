/**
 * Tracks each failed replacement until it serves, and each one that waits for a lingering allocation until that has
 * ended. Both can last after the mover has given up on the move.
 */
import { NomadError } from "../../../agents/nomad/api.js";
import { shortenOutsideCommands } from "../../../base/text/shell-word.js";
import type { Ledger } from "../ledger.js";
import type { MoveTracker } from "../moves/move-tracker.js";
import { type FailedReplacement, MAX_ENTRIES, MAX_REASON_LENGTH, seenNow } from "./stored-notices.js";

export type ReplacementReader = Pick<MoveTracker, "isReplaced" | "lingeringText">;

/** The time from the stop in which a restart or another placement can still succeed unnoticed. */
const WAIT_MS = 180_000;

/** An entry also ends when its job or group is gone. It stays if Nomad cannot be read. */
export async function reviewFailedReplacements(
  before: readonly FailedReplacement[],
  { moves }: Ledger,
  tracker: ReplacementReader,
  { nowMs, signal }: { nowMs: number; signal: AbortSignal },
): Promise<FailedReplacement[]> {
  const added = moves
    .filter(({ hasFailed, isLingering }) => hasFailed === true || isLingering === true)
    .filter(({ allocationId }) => !before.some((known) => known.allocationId === allocationId))
    .map(({ namespace, jobId, group, allocationId, node, served, atMs, hasFailed }) => ({
      namespace,
      jobId,
      group,
      allocationId,
      node,
      sinceMs: atMs,
      isDue: false,
      ...(served && { served }),
      ...(hasFailed !== true && { isLingering: true }),
    }));

  const lasting: FailedReplacement[] = [];
  for (const entry of [...before, ...added].slice(0, MAX_ENTRIES)) {
    try {
      const current = await review(entry, tracker, signal);
      if (current !== undefined) lasting.push({ ...current, ...seenNow(entry, WAIT_MS, nowMs) });
    } catch (error) {
      if (!(error instanceof NomadError)) throw error;
      lasting.push(entry);
    }
  }
  return lasting;
}

async function review(entry: FailedReplacement, tracker: ReplacementReader, signal: AbortSignal) {
  if (await tracker.isReplaced(entry, signal)) return undefined;
  if (entry.isLingering !== true) return entry;
  const reason = await tracker.lingeringText(entry, signal);
  return reason === undefined ? undefined : { ...entry, reason: shortenOutsideCommands(reason, MAX_REASON_LENGTH) };
}
