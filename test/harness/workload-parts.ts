/** Builds the parts of a placed workload: its spawn request, its latest run record and its Nomad allocation. */
import type { JobAllocation } from "../../src/agents/nomad/api.js";
import type { ProofReference, WorkloadSource } from "../../src/beacon/records/codecs/workload-codec.js";
import { NOW_MS } from "./records.js";

export function workloadSource(more: Partial<WorkloadSource> = {}): WorkloadSource {
  return {
    requestId: "r",
    decisionId: "0".repeat(32),
    generation: 1,
    imageRef: "nginx",
    cores: 1,
    memoryMb: 64,
    ports: [],
    allowOverlap: false,
    ...more,
  };
}

export function proofReference(more: Partial<ProofReference> = {}): ProofReference {
  return {
    hash: "ab".repeat(32),
    signature: "cd".repeat(64),
    issuedAtMs: NOW_MS,
    driver: "exec",
    totals: { watchedMs: 1, gapMs: 0, restarts: 0 },
    ...more,
  };
}

/** By default, the allocation is running and has no tasks. */
export function jobAllocation(more: Partial<JobAllocation> = {}): JobAllocation {
  return {
    id: "a",
    jobId: "j",
    namespace: "default",
    nodeId: "n",
    nodeName: "n",
    taskGroup: "work",
    jobVersion: 0,
    clientStatus: "running",
    desiredStatus: "run",
    createdAtMs: 0,
    modifiedAtMs: 0,
    tasks: new Map(),
    ...more,
  };
}
