/** Extracts from a Nomad allocation the fields that go into its run records. */
import { createHash } from "node:crypto";
import type { ProofSubject } from "../../beacon/proofs/proof-record.js";
import type { NodeAllocation, TaskState } from "../../agents/nomad/api.js";
import { decodeJobMeta } from "../../agents/nomad/job-meta.js";
import { isObject } from "../../beacon/json/read-json.js";

/** Describes an allocation that has started. `driver` lists its tasks' distinct drivers, separated by commas. */
export interface AllocationRun extends Omit<ProofSubject, "node" | "datacenter">, Pick<NodeAllocation, "clientStatus"> {
  tasks: readonly TaskRun[];
}

export interface TaskRun extends Pick<TaskState, "startedAtMs" | "finishedAtMs" | "restarts"> {
  name: string;
  events: readonly Omit<TaskState["events"][number], "message">[];
}

/** Returns undefined if none of the allocation's tasks has started. */
export function toAllocationRun({ tasks, ...listed }: NodeAllocation): AllocationRun | undefined {
  if (![...tasks.values()].some(({ startedAtMs }) => startedAtMs !== undefined)) return undefined;
  const decisionId = decodeJobMeta(listed.meta)?.source.decisionId;
  return {
    allocation: listed.id,
    job: listed.jobId,
    namespace: listed.namespace,
    taskGroup: listed.taskGroup,
    jobVersion: listed.jobVersion,
    jobHash: hashJob(listed.job),
    driver: listed.drivers.join(),
    ...(decisionId !== undefined && { decisionId }),
    clientStatus: listed.clientStatus,
    tasks: [...tasks].map(([name, task]) => ({ name, ...task })),
  };
}

/** Nomad's servers set these job fields and can change them while the same job runs. */
const SERVER_SET_JOB_FIELDS = new Set([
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

/** Returns the SHA-256 of the job's JSON without the server-set fields, with sorted keys and no white space. */
function hashJob(job: NodeAllocation["job"]): string {
  const submitted = Object.fromEntries(Object.entries(job).filter(([name]) => !SERVER_SET_JOB_FIELDS.has(name)));
  const sorted = (_: string, value: unknown): unknown =>
    isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
  return createHash("sha256").update(JSON.stringify(submitted, sorted)).digest("hex");
}
