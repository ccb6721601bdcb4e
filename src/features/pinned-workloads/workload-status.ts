/**
 * Reads the status of IBRL's workloads from Nomad. A node's signed record lists only workloads that run or start there.
 * This file also covers those that failed, were lost with their node or wait for a node, and gives the reason.
 */
import { JOB_PREFIX, type PassedOverNode, decodeJobMeta } from "../../agents/nomad/job-meta.js";
import { workloadName } from "../../beacon/records/workload-name.js";
import {
  isSingleItemError,
  type JobAllocation,
  type NomadJob,
  type TaskEvent,
  type NomadJobs,
} from "../../agents/nomad/api.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import type { Clock } from "../../runtime/clock.js";
import type { LeftOutItems } from "../../sidecar/self/left-out.js";
import type { Deadline } from "./deadline.js";

export const WORKLOAD_STATES = ["running", "starting", "waiting", "failed", "lost", "ended", "stopped"] as const;

export interface WorkloadStatus {
  id: string;
  /** The workload's display name. */
  name?: string;
  /** The ID of the newest allocation, or undefined if Nomad has created none. */
  allocationId: string | undefined;
  /** The workload was placed on the node with this name in Consul. */
  node: string;
  /** `waiting`: the workload waits for a node or for Nomad. `ended`: its program exited by itself with code 0. */
  status: (typeof WORKLOAD_STATES)[number];
  /** Why the workload does not run, or why it last exited. It is empty if nothing is wrong. */
  reason: string;
  /** Why a running workload that should move has not moved yet. */
  moveWaits?: string;
  sinceMs: number;
  /**
   * The code is undefined until the program exits. After a signal it is 128 plus the signal's number, as in a shell.
   */
  exitCode: number | undefined;
  /** The workload is a batch program that has exited with an error. It is not meant to run again. */
  isFinishedBatch?: true;
  decisionId: string;
  passedOver: readonly PassedOverNode[];
}

const MAX_LISTED_WORKLOADS = 200;
/** A start that has made no progress for this long is stuck, for example on a template that lacks a value. */
const SLOW_START_MS = 300_000;
const MAX_CONCURRENT_READS = 8;

/** Returns undefined if IBRL did not place the job. `allocations` must be sorted newest first. */
export function workloadStatusOf(job: NomadJob, allocations: readonly JobAllocation[]): WorkloadStatus | undefined {
  const meta = decodeJobMeta(job.meta);
  if (meta === undefined) return undefined;
  const [newest] = allocationsOfNewestVersion(allocations);
  const { placed, source } = meta;
  const end = newest === undefined ? undefined : lastTaskExit(newest);
  const base = {
    id: job.id,
    name: workloadName({ job: job.id, source }),
    allocationId: newest?.id,
    node: newest !== undefined && runsOffPin(job, newest) ? newest.nodeName : (placed?.node ?? newest?.nodeName ?? ""),
    reason: end?.reason ?? "",
    exitCode: end?.exitCode,
    sinceMs: newest?.modifiedAtMs ?? placed?.atMs ?? 0,
    decisionId: source.decisionId,
    passedOver: placed?.passedOver ?? [],
  };
  if (job.stopped) return { ...base, status: "stopped" };
  if (job.count === 0) return { ...base, status: "stopped", reason: "it is scaled to 0" };
  if (newest === undefined) return { ...base, status: "waiting", reason: "Nomad has not started it yet" };
  switch (newest.clientStatus) {
    case "running":
      return { ...base, status: "running", sinceMs: newest.createdAtMs };
    case "pending":
      return { ...base, status: newest.desiredStatus === "run" ? "starting" : "waiting" };
    case "failed":
      return {
        ...base,
        status: "failed",
        reason: base.reason || "Nomad gives no reason",
        ...(meta.batch && base.exitCode !== undefined && { isFinishedBatch: true }),
      };
    case "complete":
      return newest.desiredStatus === "run"
        ? { ...base, status: "ended" }
        : { ...base, status: "waiting", reason: `it was stopped on ${base.node}` };
    default: // "lost" and "unknown"
      return { ...base, status: "lost", reason: `Nomad cannot reach ${base.node}` };
  }
}

export function allocationsOfNewestVersion(allocations: readonly JobAllocation[]): JobAllocation[] {
  const version = Math.max(...allocations.map(({ jobVersion }) => jobVersion));
  return allocations.filter(({ jobVersion }) => jobVersion === version);
}

/**
 * Returns true if the allocation runs on, although its job is pinned to another client. Nomad keeps it while that client
 * cannot take the job, as after `nomad job revert` to a version for a drained node.
 */
export function runsOffPin(
  { pinnedNodeId }: NomadJob,
  { nodeId, clientStatus, desiredStatus }: JobAllocation,
): boolean {
  return pinnedNodeId !== undefined && pinnedNodeId !== nodeId && clientStatus === "running" && desiredStatus === "run";
}

/** Returns true if the allocation runs, or if its program has ended by itself with code 0. */
export function runsOrHasEnded(allocation: JobAllocation | undefined): boolean {
  const { clientStatus, desiredStatus } = allocation ?? {};
  return clientStatus === "running" || (clientStatus === "complete" && desiredStatus === "run");
}

export interface ListNotRunningDeps {
  nomad: Pick<NomadJobs, "jobs" | "allocationsOf" | "job" | "jobAllocations">;
  /** A job that cannot be read is reported here. */
  leftOut: Pick<LeftOutItems, "add">;
  clock: Pick<Clock, "nowMs">;
}

/**
 * Lists up to 200 workloads that should be running but are not. It skips a job that cannot be read. Rejects with
 * NomadError.
 */
export async function listWorkloadsNotRunning(
  { nomad, leftOut, clock }: ListNotRunningDeps,
  deadline: Pick<Deadline, "signal">,
): Promise<WorkloadStatus[]> {
  const { value: jobs } = await nomad.jobs(JOB_PREFIX, deadline);
  // The second list makes Nomad scan all allocations.
  if (jobs.every(({ stopped }) => stopped)) return [];
  const { value: all } = await nomad.allocationsOf(JOB_PREFIX, deadline);
  const newest = new Map<string, JobAllocation>();
  for (const allocation of all)
    if (allocation.jobVersion > (newest.get(allocation.jobId)?.jobVersion ?? -1))
      newest.set(allocation.jobId, allocation);
  const notRunningJobs = jobs
    .filter(({ id, stopped }) => !stopped && !runsOrHasEnded(newest.get(id)))
    .slice(0, MAX_LISTED_WORKLOADS);
  const found: WorkloadStatus[] = [];
  await forEachConcurrently(notRunningJobs, MAX_CONCURRENT_READS, async ({ id }) => {
    try {
      const [job, { value: allocations }] = await Promise.all([
        nomad.job(id, deadline),
        nomad.jobAllocations(id, deadline),
      ]);
      const status = job === null ? undefined : workloadStatusOf(job, allocations);
      if (status?.status === "starting" && clock.nowMs() - status.sinceMs > SLOW_START_MS)
        status.reason ||= `Nomad has not been able to start it. \`nomad job status ${id}\` shows its allocation`;
      if (status !== undefined && needsAttention(status)) found.push(status);
    } catch (error) {
      if (!isSingleItemError(error)) throw error;
      leftOut.add("placement", `job ${id}`, error);
    }
  });
  return found.sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** Nomad reports one of these event types for a task that could not be started. */
export const START_FAILURE_EVENTS = [
  "Driver Failure",
  "Setup Failure",
  "Failed Validation",
  "Failed Artifact Download",
];

/** Returns true if the workload should be running but is not. A first start that is still in progress is no problem. */
export function needsAttention({ status, reason }: WorkloadStatus): boolean {
  return status === "starting" ? reason !== "" : ["waiting", "failed", "lost"].includes(status);
}

/**
 * Describes the latest exit or start failure of the allocation's tasks, or returns undefined if there was none. If one
 * task failed, only failed tasks count, because Nomad then kills the others.
 */
export function lastTaskExit({
  tasks,
}: Pick<JobAllocation, "tasks">): { reason: string; exitCode: number | undefined } | undefined {
  const failed = [...tasks].filter(([, task]) => task.failed);
  const ends = (failed.length > 0 ? failed : [...tasks]).flatMap(([task, { events }]) =>
    events
      .filter(({ type }) => type === "Terminated" || START_FAILURE_EVENTS.includes(type))
      .map((event) => ({ task, event })),
  );
  const last = ends.sort((a, b) => a.event.atNs - b.event.atNs).at(-1);
  if (last === undefined) return undefined;
  const { signal, exitCode } = last.event;
  return {
    reason: `task ${last.task}: ${describeExit(last.event)}`,
    exitCode: signal === undefined ? exitCode : 128 + signal,
  };
}

function describeExit({ type, message, exitCode, signal }: TaskEvent): string {
  if (type !== "Terminated") return `${type}: ${message}`;
  return signal === undefined ? `ended with exit code ${exitCode ?? "unknown"}` : `killed by signal ${signal}`;
}
