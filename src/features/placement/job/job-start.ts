/** Finds out whether a registered job is running, may still start, or has failed on its node. */
import type { JobAllocation, NomadJobs } from "../../../agents/nomad/api.js";
import type { Budget } from "../parts.js";
import { lastEnd, NEVER_RAN } from "../workload-status.js";

export type Start =
  | { state: "running" | "pending" }
  /** `exitCode` is present if the program did start on the node, and then exited. */
  | { state: "failed"; reason: string; exitCode?: number | undefined };

export type Started = Start & { allocation: JobAllocation | undefined };

/** An allocation that has not started after this time is reported as pending, because it may be pulling an image. */
const START_WITHIN_MS = 30_000;
/**
 * Nomad's scheduler needs only milliseconds. If it has evaluated the job and created no allocation after this time, the
 * job does not fit on the node although the plan said so.
 */
const ALLOCATED_WITHIN_MS = 5_000;
const POLL_MS = 2_000;
/**
 * An allocation must run for this long to count as started. A broken program often exits at once, and Nomad's client
 * needs 0.2 s to report that.
 */
const STEADY_MS = 500;

/**
 * Waits until the job's newest allocation runs or fails, or the time is up. It ignores the allocation IDs in `earlier`.
 */
export async function waitForStart(
  nomad: Pick<NomadJobs, "jobAllocations" | "isQueued">,
  jobId: string,
  earlier: readonly string[],
  budget: Budget,
): Promise<Started> {
  const untilMs = Math.max(0, budget.leftMs() - START_WITHIN_MS);
  const allocatedUntilMs = Math.max(0, budget.leftMs() - ALLOCATED_WITHIN_MS);
  let index: string | undefined;
  let isAllocated = false;
  /** This is the deadline's remaining time at the moment when the allocation was first seen running. */
  let runsFromMs: number | undefined;
  const steadyInMs = () => (runsFromMs === undefined ? Infinity : STEADY_MS - (runsFromMs - budget.leftMs()));
  for (;;) {
    const waitMs = Math.ceil(Math.min(POLL_MS, Math.max(1, Math.min(steadyInMs(), budget.leftMs() - untilMs))));
    // The queue is checked before the allocations are read, so that an allocation created in between is not missed.
    const isRefused = !isAllocated && budget.leftMs() <= allocatedUntilMs && !(await nomad.isQueued(jobId, budget));
    const read = await nomad.jobAllocations(jobId, { ...budget, waitMs, index });
    index = read.index;
    const allocation = read.value.find(({ id }) => !earlier.includes(id));
    isAllocated = allocation !== undefined;
    if (!isAllocated && isRefused) return { state: "failed", reason: "Nomad made no allocation", allocation };
    const start: Start = allocation === undefined ? { state: "pending" } : startOf(allocation);
    runsFromMs = start.state === "running" ? (runsFromMs ?? budget.leftMs()) : undefined;
    if (start.state === "failed" || steadyInMs() <= 0 || budget.leftMs() <= Math.max(untilMs, POLL_MS))
      return { ...start, allocation };
  }
}

export function startOf(allocation: JobAllocation): Start {
  const tasks = [...allocation.tasks];
  for (const [name, task] of tasks) {
    // A task that failed before it ever started will not run on this node, even if Nomad retries for a while.
    const fatal = task.events.some(({ type }) => type === "Started")
      ? undefined
      : task.events.findLast(({ type }) => NEVER_RAN.includes(type));
    if (fatal !== undefined) return { state: "failed", reason: `task ${name}: ${fatal.type}: ${fatal.message}` };
  }
  if (allocation.clientStatus === "running") return { state: "running" };
  const end = lastEnd(allocation);
  // Nomad would restart a program that exited with code 0, but such a program has finished and is not starting.
  const isOnItsWay = allocation.clientStatus === "pending" && allocation.desiredStatus === "run" && end?.exitCode !== 0;
  if (isOnItsWay) return { state: "pending" };
  const reason = end?.reason ?? `the allocation is ${allocation.clientStatus}`;
  return { state: "failed", reason, exitCode: end?.exitCode };
}
