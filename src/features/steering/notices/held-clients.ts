/** Tracks the stuck jobs that keep the leader from changing clients. */
import { NomadError } from "../../../agents/nomad/api.js";
import { jobKey, toJobName } from "../../../agents/nomad/job-name.js";
import { hasFailed, releaseText } from "../../../agents/nomad/steering/stuck-job.js";
import type { UpdateGuard } from "../update-guard.js";
import { MAX_ENTRIES, seenNow, type StoredNotices } from "./stored-notices.js";

/** A job with `auto_revert` has recovered by then. */
const WAIT_MS = 120_000;

type Entries = StoredNotices["holdingJobs"];

/**
 * A due entry stays for as long as its job is stuck. Otherwise a fault that comes and goes, or the hold-down of a new
 * leader, would cause one message after another. There is only one message for all jobs, so a job whose update has failed is
 * due together with the first.
 */
export async function reviewHoldingJobs(
  before: Entries,
  guard: Pick<UpdateGuard, "holds" | "stuckJobs">,
  { nowMs, signal }: { nowMs: number; signal: AbortSignal },
): Promise<Entries> {
  const holds = guard.holds().map((hold) => {
    const known = before.find((one) => jobKey(one) === jobKey(hold.job));
    return { hold, ...seenNow(known, WAIT_MS, nowMs) };
  });
  const isAnyDue = holds.some(({ isDue }) => isDue);
  const seen = holds.map(({ hold, sinceMs, isDue }) => ({
    ...toJobName(hold.job),
    reason: releaseText(hold),
    sinceMs,
    isDue: isDue || (isAnyDue && hasFailed(hold.job)),
  }));
  const unseen = before.filter((one) => one.isDue && seen.every((other) => jobKey(other) !== jobKey(one)));
  return [...seen, ...(await stillStuck(unseen, guard, signal))].slice(0, MAX_ENTRIES);
}

async function stillStuck(entries: Entries, guard: Pick<UpdateGuard, "stuckJobs">, signal: AbortSignal) {
  if (entries.length === 0) return entries;
  try {
    const stuck = new Set((await guard.stuckJobs(signal)).map(jobKey));
    return entries.filter((one) => stuck.has(jobKey(one)));
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    return entries;
  }
}
