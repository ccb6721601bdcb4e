/** The types and errors of the Nomad client. connect.ts makes the calls, and decode.ts decodes their responses. */
import { AgentError } from "../agent-error.js";
import type { NomadConnection } from "./connect.js";
import type * as decode from "./decode.js";

export type { Resources } from "./decode.js";
export type NomadAgentSelf = ReturnType<typeof decode.decodeSelf>;
export type NomadNode = ReturnType<typeof decode.decodeNode>;
export type NomadJob = ReturnType<typeof decode.decodeJob>;
/** A job as it appears in Nomad's job list, without task groups and metadata. */
export type ListedJob = ReturnType<typeof decode.decodeListedJob>;
export type JobAllocation = ReturnType<typeof decode.decodeJobAllocation>;
/** An allocation from a node's allocation list, which includes the whole job and the addresses. */
export type NodeAllocation = ReturnType<typeof decode.decodeNodeAllocation>;
export type TaskState = ReturnType<typeof decode.decodeTask>;
export type TaskEvent = ReturnType<typeof decode.decodeEvent>;
export type AllocationUsage = ReturnType<typeof decode.decodeUsage>;
/** An evaluation that stands for work on this node that Nomad has not placed yet. */
export type NomadEvaluation = ReturnType<typeof decode.decodeWaitingEvaluations>[number];
export type ReservedWork = Awaited<ReturnType<NomadConnection["reservedWork"]>>[number];

/** These calls read the local Nomad node and its allocations. */
export type NomadApi = Pick<NomadConnection, "self" | "node" | "allocations" | "usage" | "waitingEvaluations">;
/** Placement uses these calls to submit, read and stop jobs. */
export type NomadJobs = Omit<NomadConnection, Exclude<keyof NomadApi, "node"> | "eligibility">;
export type NomadTokenCheck = NomadConnection["checkToken"];

/** A change to the dynamic metadata of a Nomad node. A null value removes the key. */
export type NodeMeta = Readonly<Record<string, string | null>>;

export interface NomadCall {
  operation: string;
  needs: string;
  method?: "PUT" | "POST" | "DELETE";
  path: string;
  query?: Record<string, string>;
  body?: unknown;
  /**
   * If this is true, any server can respond, even without a leader. The data may be old, so decisions must not use it.
   */
  stale?: boolean;
  maxBytes?: number;
}

export interface NomadCallOptions {
  /** The timeout covers the whole call. The default is NomadLimits.timeoutMs. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
  /** This ACL token is sent instead of the sidecar's own, to act on behalf of an API caller. */
  token?: string | undefined;
}

/** If `index` is set, the read is a blocking query: it waits for a newer index, for at most `waitMs`. */
export type BlockingCallOptions = NomadCallOptions & { index?: string | undefined; waitMs?: number };

/** A value with its X-Nomad-Index, which a blocking query needs to wait for the next change. */
export interface Indexed<T> {
  value: T;
  index: string;
}

/** A job in the format of Nomad's JSON API. Only placement's job.ts depends on its fields. */
export type JobDocument = Readonly<Record<string, unknown>> & { readonly ID: string };

/** Returns true if the error concerns only the requested job or allocation, so that others can still be read. */
export function isFaultOfItem(error: unknown): error is NomadError {
  return error instanceof NomadError && ["too-large", "protocol", "not-found"].includes(error.code);
}

export class NomadError extends AgentError {
  override readonly name = "NomadError";

  /**
   * Returns true if nothing listens at Nomad's address. This is not logged as an error, because many nodes run no
   * Nomad.
   */
  get absent(): boolean {
    return this.code === "unreachable" && (this.fields.errno === "ECONNREFUSED" || this.fields.errno === "ENOENT");
  }
}
