/**
 * What the sidecar uses of Nomad: its own node, and for placement jobs with their allocations and logs. connect.ts has
 * the calls, and decode.ts what their answers have.
 */
import { AgentError } from "../agent-error.js";
import type { NomadConnection } from "./connect.js";
import type * as decode from "./decode.js";

export type { Resources } from "./decode.js";
export type NomadAgentSelf = ReturnType<typeof decode.decodeSelf>;
export type NomadNode = ReturnType<typeof decode.decodeNode>;
export type NomadJob = ReturnType<typeof decode.decodeJob>;
/** What a list of jobs contains. */
export type ListedJob = ReturnType<typeof decode.decodeListedJob>;
export type JobAllocation = ReturnType<typeof decode.decodeJobAllocation>;
/** As the list of its own node has it: with its job and addresses. */
export type NodeAllocation = ReturnType<typeof decode.decodeNodeAllocation>;
export type TaskState = ReturnType<typeof decode.decodeTask>;
export type TaskEvent = ReturnType<typeof decode.decodeEvent>;
export type AllocationUsage = ReturnType<typeof decode.decodeUsage>;
/** Work for this node that Nomad has not placed yet. */
export type NomadEvaluation = ReturnType<typeof decode.decodeWaitingEvaluations>[number];
export type ReservedWork = Awaited<ReturnType<NomadConnection["reservedWork"]>>[number];

/** Of this node. */
export type NomadApi = Pick<NomadConnection, "self" | "node" | "allocations" | "usage" | "waitingEvaluations">;
/** For placement. */
export type NomadJobs = Omit<NomadConnection, Exclude<keyof NomadApi, "node"> | "eligibility">;
export type NomadTokenCheck = NomadConnection["checkToken"];

/** Dynamic metadata of a Nomad node. Null removes the key. */
export type NodeMeta = Readonly<Record<string, string | null>>;

export interface NomadCall {
  operation: string;
  needs: string;
  method?: "PUT" | "POST" | "DELETE";
  path: string;
  query?: Record<string, string>;
  body?: unknown;
  /** Any server can answer: no load on the leader, and it works without one. For readings, not for decisions. */
  stale?: boolean;
  maxBytes?: number;
}

export interface NomadCallOptions {
  /** Deadline of the whole call; the client has a default. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
  /** A caller's, instead of the sidecar's own. */
  token?: string | undefined;
}

/** With `index` a read waits up to `waitMs` for something newer. */
export type BlockingCallOptions = NomadCallOptions & { index?: string | undefined; waitMs?: number };

/** `index` is for a read that waits for the next change. */
export interface Indexed<T> {
  value: T;
  index: string;
}

/** A job as in Nomad's JSON API. Only placement/job/job.ts looks into it. */
export type JobDocument = Readonly<Record<string, unknown>> & { readonly ID: string };

/** Whether the read of one job or allocation failed because of that item, so that the others can still be read. */
export function isFaultOfItem(error: unknown): error is NomadError {
  return error instanceof NomadError && ["too-large", "protocol", "not-found"].includes(error.code);
}

export class NomadError extends AgentError {
  override readonly name = "NomadError";

  /** Nothing listens there. That is no error for the log, because many nodes have no Nomad. */
  get absent(): boolean {
    return this.code === "unreachable" && (this.fields.errno === "ECONNREFUSED" || this.fields.errno === "ENOENT");
  }
}
