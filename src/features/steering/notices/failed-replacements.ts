/** Tracks each failed replacement until it serves, also after the mover has given up on its move. */
import { NomadError } from "../../../agents/nomad/api.js";
import type { Ledger } from "../ledger.js";
import type { MoveTracker } from "../moves/move-tracker.js";
import { type FailedReplacement, MAX_ENTRIES, seenNow } from "./stored-notices.js";

/** The time from the stop in which a restart or another placement can still succeed unnoticed. */
const WAIT_MS = 180_000;

/** An entry ends when a replacement serves, or when its job or group is gone. It stays if Nomad cannot be read. */
export async function reviewFailedReplacements(
  before: readonly FailedReplacement[],
  { move, replacing = [] }: Ledger,
  tracker: Pick<MoveTracker, "isReplaced">,
  { nowMs, signal }: { nowMs: number; signal: AbortSignal },
): Promise<FailedReplacement[]> {
  const entries = [...before];
  for (const { namespace, jobId, group, allocationId, node, served, atMs, hasFailed } of replacing.concat(move ?? []))
    if (hasFailed === true && !before.some((known) => known.allocationId === allocationId))
      entries.push({
        namespace,
        jobId,
        group,
        allocationId,
        node,
        sinceMs: atMs,
        isDue: false,
        ...(served && { served }),
      });

  const lasting: FailedReplacement[] = [];
  for (const entry of entries.slice(0, MAX_ENTRIES)) {
    try {
      if (!(await tracker.isReplaced(entry, signal))) lasting.push({ ...entry, ...seenNow(entry, WAIT_MS, nowMs) });
    } catch (error) {
      if (!(error instanceof NomadError)) throw error;
      lasting.push(entry);
    }
  }
  return lasting;
}
