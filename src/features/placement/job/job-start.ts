/** Whether a job that was registered has started: it runs, it may still start, or it will not run on its node. */
import type { JobAllocation, NomadJobs } from "../../../agents/nomad/api.js";
import type { Budget } from "../parts.js";
import { lastEnd, NEVER_RAN } from "../workload-status.js";

export type Start =
  | { state: "running" | "pending" }
  /** `exitCode`: its program ran here, and ended. */
  | { state: "failed"; reason: string; exitCode?: number | undefined };

export type Started = Start & { allocation: JobAllocation | undefined };

/** An allocation that has not started by then counts as pending: it may be fetching an image. */
const START_WITHIN_MS = 30_000;
/**
 * Nomad's scheduler needs milliseconds. If it has looked at the job by then and made no allocation, its plan no longer
 * holds.
 */
const ALLOCATED_WITHIN_MS = 5_000;
const POLL_MS = 2_000;
/**
 * A program that cannot work, or that has nothing more to do, often ends at once. Nomad's client reports that after 0.2
 * s.
 */
const STEADY_MS = 500;

/** Waits for the newest allocation that is not one of `earlier`. */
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
  /** What was left of the budget when it was seen running. */
  let runsFromMs: number | undefined;
  const steadyInMs = () => (runsFromMs === undefined ? Infinity : STEADY_MS - (runsFromMs - budget.leftMs()));
  for (;;) {
    const waitMs = Math.ceil(Math.min(POLL_MS, Math.max(1, Math.min(steadyInMs(), budget.leftMs() - untilMs))));
    // Asked before the allocations are read, so that none is missed in between.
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
    // Then it will not run on this node, even if Nomad retries for a while.
    const fatal = task.events.some(({ type }) => type === "Started")
      ? undefined
      : task.events.findLast(({ type }) => NEVER_RAN.includes(type));
    if (fatal !== undefined) return { state: "failed", reason: `task ${name}: ${fatal.type}: ${fatal.message}` };
  }
  if (allocation.clientStatus === "running") return { state: "running" };
  const end = lastEnd(allocation);
  // Nomad would start it again, but a program that ends well is done.
  const isOnItsWay = allocation.clientStatus === "pending" && allocation.desiredStatus === "run" && end?.exitCode !== 0;
  if (isOnItsWay) return { state: "pending" };
  const reason = end?.reason ?? `the allocation is ${allocation.clientStatus}`;
  return { state: "failed", reason, exitCode: end?.exitCode };
}
