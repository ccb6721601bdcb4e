/** Keeps the tally of the jobs that follow a failover, and puts it into words. It does no I/O. */
import { jobKey, parseJobKey } from "../../../agents/nomad/job-name.js";
import { shortenOutsideCommands } from "../../../base/text/shell-word.js";
import { formatTimeSpan } from "../../../base/text/time-text.js";
import { firstNamesText } from "../../../beacon/diagnosis/summary/own-failures.js";
import type { Failover } from "../../placement/targets/stored-failovers.js";
import { jobText } from "../moves/move-step.js";
import type { NearCount } from "../sites/true-sides.js";
import type { JobProgress } from "./follow-progress.js";

/** These limits keep the value small for the sidecar that polls it. */
const MAX_NAMED_JOBS = 5;
const MAX_REASON_LENGTH = 300;

export function isBehind({ doneAtMs }: Failover["movers"][number]): boolean {
  return doneAtMs === undefined;
}

/**
 * Returns the `movers`, updated with these jobs' progress. A job that is in its place without a change of its clients needed
 * no move, and leaves the list.
 */
export function moversAfter({ movers }: Failover, jobs: readonly JobProgress[], nowMs: number): Failover["movers"] {
  const byKey = new Map(movers.map((one) => [one.key, one]));
  for (const job of jobs) {
    const key = jobKey(job);
    const known = byKey.get(key);
    const hasStayed = known === undefined || known.places === job.places;
    const mover = { key, ...((job.hasFailed ?? known?.hasFailed) && { hasFailed: true }) };
    if (job.state !== "placed") byKey.set(key, hasStayed ? { ...mover, places: job.places } : mover);
    else if (hasStayed && !mover.hasFailed) byKey.delete(key);
    else byKey.set(key, { ...mover, doneAtMs: known?.doneAtMs ?? nowMs });
  }
  return [...byKey.values()];
}

/** The names outlast the `movers`, which are deleted once the outcome is final. */
export function withNamesBehind(before: Failover): Failover {
  const { behind: _, ...failover } = before;
  const behind = namesOf(failover.movers.filter(isBehind));
  return behind.count === 0 ? failover : { ...failover, behind };
}

function namesOf(movers: Failover["movers"]) {
  return { count: movers.length, first: movers.slice(0, MAX_NAMED_JOBS).map(({ key }) => jobText(parseJobKey(key))) };
}

/** Returns the outcome's first line, which quotes no job file. `deadline` is a phrase such as `before the next failover`. */
export function summaryOf({ movers, unmoved = 0, wasPaused, movedAtMs, count }: Failover, deadline?: string): string {
  if (movers.length === 0) return "No job needed to move.";
  const times = movers.flatMap(({ doneAtMs, hasFailed }) => (hasFailed ? [] : (doneAtMs ?? [])));
  // A person or Nomad has brought such a job to its place, and not IBRL's move.
  const repaired = namesOf(movers.filter((one) => one.hasFailed && !isBehind(one)));
  const took = formatTimeSpan(Math.ceil((Math.max(...times) - movedAtMs) / 1_000) * 1_000);
  const when = deadline ?? (times.length > 0 && `within ${took}${count > 1 ? " of the last move" : ""}`);
  return [
    `${times.length} of ${movers.length} ${movers.length === 1 ? "job" : "jobs"} followed${when ? ` ${when}` : ""}.`,
    ...(repaired.count > 0 ? [`${firstNamesText(repaired)} arrived only after a failed move.`] : []),
    ...(unmoved > 0 ? [`${unmoved} more needed no move.`] : []),
    ...(wasPaused ? ["A pause held up the moves."] : []),
  ].join(" ");
}

/** Returns the outcome's field `near`, unless a group's count is unknown. `jobs` must have all following jobs. */
export function nearCountOf(jobs: readonly JobProgress[]): { near?: NearCount } {
  const groups = jobs.flatMap(({ near }) => near);
  if (!groups.every((one) => one !== undefined)) return {};
  const sumOf = (field: keyof NearCount) => groups.reduce((sum, one) => sum + one[field], 0);
  return sumOf("total") === 0 ? {} : { near: { count: sumOf("count"), total: sumOf("total") } };
}

/** `jobs` must have all that are behind. */
export function outcomeLines(failover: Failover, jobs: readonly JobProgress[]): string[] {
  const behind = jobs.flatMap((job) => (job.reason === undefined ? [] : { name: jobText(job), reason: job.reason }));
  const more = behind.length - MAX_NAMED_JOBS;
  return [
    summaryOf(failover),
    ...behind
      .slice(0, MAX_NAMED_JOBS)
      .map(({ name, reason }) => `${name} did not: ${shortenOutsideCommands(reason, MAX_REASON_LENGTH)}`),
    ...(more > 0 ? [`And ${more} more did not.`] : []),
  ];
}
