/**
 * Exports the types and errors of the Nomad client. connect.ts joins the calls, and decode.ts decodes their responses.
 */
import type { NomadConnection } from "./connect.js";
import type * as decode from "./decode.js";

export * from "./call.js";
export type { NodeAllocations } from "./calls/node-allocations.js";
export type { Resources } from "./decode.js";
export type NomadAgentSelf = ReturnType<typeof decode.decodeSelf>;
export type NomadNode = ReturnType<typeof decode.decodeNode>;
export type NomadJob = ReturnType<typeof decode.decodeJob>;
/** A job as it appears in Nomad's job list, without task groups and metadata. */
export type ListedJob = ReturnType<typeof decode.listedJob.read>;
export type JobAllocation = ReturnType<typeof decode.decodeJobAllocations>[number];
/** An allocation from a node's allocation list, with its addresses and what the sidecar needs of its job. */
export type NodeAllocation = ReturnType<typeof decode.decodeNodeAllocation>;
export type TaskState = ReturnType<typeof decode.taskState.read>;
export type TaskEvent = ReturnType<typeof decode.taskEvent.read>;
export type AllocationUsage = ReturnType<typeof decode.decodeUsage>;
export type AllocationReservation = Awaited<ReturnType<NomadConnection["reservedWork"]>>[number];

/** The calls that read the local Nomad node and its allocations. */
export type NomadApi = Pick<NomadConnection, "self" | "node" | "allocations" | "usage">;
/** The scheduler that places workloads uses these calls to submit, read and stop Nomad jobs. */
export type NomadJobs = Omit<
  NomadConnection,
  | Exclude<keyof NomadApi, "node">
  | "updatedAllocations"
  | "clients"
  | "eligibility"
  | "userJobs"
  | "stuckJobs"
  | "volumes"
  | "permissionTests"
>;
export type NomadTokenCheck = NomadConnection["checkToken"];
