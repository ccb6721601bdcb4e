/** What a run record says about an allocation, from Nomad's list. Times are Unix milliseconds. */
import { createHash } from "node:crypto";
import type { ProofSubject } from "../../beacon/proofs/proof-record.js";
import type { NodeAllocation, TaskState } from "../../agents/nomad/api.js";
import { readMeta } from "../../agents/nomad/job-meta.js";

/** `driver`: of its tasks, joined by a comma if they differ. */
export interface AllocationRun extends Omit<ProofSubject, "node" | "datacenter">, Pick<NodeAllocation, "clientStatus"> {
  tasks: readonly TaskRun[];
}

export interface TaskRun extends Pick<TaskState, "startedAtMs" | "finishedAtMs" | "restarts"> {
  name: string;
  events: readonly Omit<TaskState["events"][number], "message">[];
}

/** Undefined if no task of it has started. */
export function runOf({ id, jobId, job, drivers, meta, tasks, ...more }: NodeAllocation): AllocationRun | undefined {
  if (![...tasks.values()].some(({ startedAtMs }) => startedAtMs !== undefined)) return undefined;
  const { namespace, taskGroup, jobVersion, clientStatus } = more;
  const decisionId = readMeta(meta)?.source.decisionId;
  return {
    allocation: id,
    job: jobId,
    namespace,
    taskGroup,
    jobVersion,
    jobHash: hashOf(job),
    driver: drivers.join(),
    ...(decisionId !== undefined && { decisionId }),
    clientStatus,
    tasks: [...tasks].map(([name, task]) => ({ name, ...task })),
  };
}

/** What Nomad's servers add to a job: it changes while the same job runs. */
const SERVERS_OWN = new Set([
  "Status",
  "StatusDescription",
  "Stable",
  "Stop",
  "SubmitTime",
  "Version",
  "VersionTag",
  "CreateIndex",
  "ModifyIndex",
  "JobModifyIndex",
]);

/** SHA-256 of the job as Nomad has it, without what its servers add: sorted keys, no white space. */
function hashOf(job: NodeAllocation["job"]): string {
  const submitted = Object.fromEntries(Object.entries(job).filter(([name]) => !SERVERS_OWN.has(name)));
  const sorted = (_: string, value: unknown): unknown =>
    typeof value !== "object" || value === null || Array.isArray(value)
      ? value
      : Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
  return createHash("sha256").update(JSON.stringify(submitted, sorted)).digest("hex");
}
