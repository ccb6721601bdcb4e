/** Extracts from a Nomad allocation the fields that go into its run records. */
import type { ProofSubject } from "../../beacon/proofs/proof-record.js";
import type { NodeAllocation, TaskState } from "../../agents/nomad/api.js";

/** Describes an allocation that has started. `driver` lists its tasks' distinct drivers, separated by commas. */
export interface AllocationRun extends Omit<ProofSubject, "node" | "datacenter">, Pick<NodeAllocation, "clientStatus"> {
  tasks: readonly TaskRun[];
}

export interface TaskRun extends Pick<TaskState, "startedAtMs" | "finishedAtMs" | "restarts"> {
  name: string;
  events: readonly Omit<TaskState["events"][number], "message">[];
}

/** Returns undefined if none of the allocation's tasks has started. Throws if its job has no hash. */
export function toAllocationRun({ tasks, ...listed }: NodeAllocation): AllocationRun | undefined {
  if (![...tasks.values()].some(({ startedAtMs }) => startedAtMs !== undefined)) return undefined;
  if (listed.jobHash === undefined) throw new RangeError("its job is nested too deeply to be hashed");
  const decisionId = listed.source?.decisionId;
  return {
    allocation: listed.id,
    job: listed.jobId,
    namespace: listed.namespace,
    taskGroup: listed.taskGroup,
    jobVersion: listed.jobVersion,
    jobHash: listed.jobHash,
    driver: listed.drivers.join(),
    ...(decisionId !== undefined && { decisionId }),
    clientStatus: listed.clientStatus,
    tasks: [...tasks].map(([name, task]) => ({ name, ...task })),
  };
}
