/** Finds out whether a registered job is running, might still start, or has failed on its node. */
import type { JobAllocation, NomadJobs } from "../../../agents/nomad/api.js";
import type { Deadline } from "../deadline.js";
import { lastTaskExit, START_FAILURE_EVENTS } from "../workload-status.js";

export type StartState =
  | { state: "running" | "pending" }
  /** `exitCode` is present if the program did start on the node, and then exited. */
  | { state: "failed"; reason: string; exitCode?: number | undefined };

export type StartResult = StartState & { allocation: JobAllocation | undefined };

/** An allocation that has not started after this time is reported as pending, because it might be pulling an image. */
const START_TIMEOUT_MS = 30_000;
/**
 * Nomad's scheduler needs only milliseconds. If it has evaluated the job and created no allocation after this time, the
 * job does not fit on the node although the plan said so.
 */
const SCHEDULING_TIMEOUT_MS = 5_000;
const BLOCKING_QUERY_WAIT_MS = 2_000;
/**
 * An allocation must run for this long to count as started. A broken program often exits at once, and Nomad's client
 * needs 0.2 s to report that.
 */
const MIN_RUNNING_MS = 500;

/**
 * Waits until the job's newest allocation runs or fails, or the time is up. It ignores the allocation IDs in `earlier`.
 */
export async function waitForStart(
  nomad: Pick<NomadJobs, "jobAllocations" | "isQueued">,
  jobId: string,
  earlier: readonly string[],
  deadline: Deadline,
): Promise<StartResult> {
  const giveUpAtRemainingMs = Math.max(0, deadline.remainingMs() - START_TIMEOUT_MS);
  const scheduleByRemainingMs = Math.max(0, deadline.remainingMs() - SCHEDULING_TIMEOUT_MS);
  let index: string | undefined;
  let isAllocated = false;
  /** The deadline's remaining time at the moment when the allocation was first seen running. */
  let runningSinceRemainingMs: number | undefined;
  const steadyInMs = () =>
    runningSinceRemainingMs === undefined
      ? Infinity
      : MIN_RUNNING_MS - (runningSinceRemainingMs - deadline.remainingMs());
  for (;;) {
    const waitMs = Math.ceil(
      Math.min(
        BLOCKING_QUERY_WAIT_MS,
        Math.max(1, Math.min(steadyInMs(), deadline.remainingMs() - giveUpAtRemainingMs)),
      ),
    );
    // Nomad's evaluation queue is checked before the allocations are read, so that an allocation created in between is
    // not missed.
    const isRefused =
      !isAllocated && deadline.remainingMs() <= scheduleByRemainingMs && !(await nomad.isQueued(jobId, deadline));
    const read = await nomad.jobAllocations(jobId, { ...deadline, waitMs, index });
    index = read.index;
    const allocation = read.value.find(({ id }) => !earlier.includes(id));
    isAllocated = allocation !== undefined;
    if (!isAllocated && isRefused) return { state: "failed", reason: "Nomad did not create an allocation", allocation };
    const start: StartState = allocation === undefined ? { state: "pending" } : startStateOf(allocation);
    runningSinceRemainingMs =
      start.state === "running" ? (runningSinceRemainingMs ?? deadline.remainingMs()) : undefined;
    if (
      start.state === "failed" ||
      steadyInMs() <= 0 ||
      deadline.remainingMs() <= Math.max(giveUpAtRemainingMs, BLOCKING_QUERY_WAIT_MS)
    )
      return { ...start, allocation };
  }
}

export function startStateOf(allocation: JobAllocation): StartState {
  const tasks = [...allocation.tasks];
  for (const [name, task] of tasks) {
    // A task that failed before it ever started will not run on this node, even if Nomad retries for a while.
    const fatal = task.events.some(({ type }) => type === "Started")
      ? undefined
      : task.events.findLast(({ type }) => START_FAILURE_EVENTS.includes(type));
    if (fatal !== undefined) return { state: "failed", reason: `task ${name}: ${fatal.type}: ${fatal.message}` };
  }
  if (allocation.clientStatus === "running") return { state: "running" };
  const end = lastTaskExit(allocation);
  // Nomad would restart a program that exited with code 0, but such a program has finished and is not starting.
  const isStarting = allocation.clientStatus === "pending" && allocation.desiredStatus === "run" && end?.exitCode !== 0;
  if (isStarting) return { state: "pending" };
  const reason = end?.reason ?? `the allocation is ${allocation.clientStatus}`;
  return { state: "failed", reason, exitCode: end?.exitCode };
}
