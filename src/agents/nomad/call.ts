/**
 * Defines the arguments, results and errors that all calls to Nomad share. Code outside this directory imports them
 * from api.ts.
 */
import * as json from "../../base/json/json-fields.js";
import { AgentError } from "../agent-error.js";
import type { JobName } from "./job-name.js";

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
   * If this is true, any Nomad server can respond, even without a leader. The data might be old, so scheduling
   * decisions must not rely on it.
   */
  stale?: boolean;
  maxBytes?: number;
  /** If this is true, the response's body is not read, because Nomad sends none. */
  mayBeEmpty?: boolean;
}

export const NODE_LIST: NomadCall = { operation: "nodes", needs: "node:read", path: "/v1/nodes" };
export const JOB_LIST: NomadCall = { operation: "jobs", needs: "namespace:list-jobs", path: "/v1/jobs" };
export const jobPath = (id: string) => `/v1/job/${encodeURIComponent(id)}`;
export const nodePath = (id: string) => `/v1/node/${encodeURIComponent(id)}`;

export function jobRead(operation: string, path: string, query: NomadCall["query"] = {}): NomadCall {
  return { operation, needs: "namespace:read-job", path, query };
}

export function jobWrite(operation: string, path: string, body?: unknown): NomadCall {
  return { operation, needs: "namespace:submit-job", method: "PUT", path, body };
}

export interface NomadCallOptions {
  /** The timeout covers the whole call. The default is NomadLimits.timeoutMs. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
  /** The ACL token that is sent instead of the sidecar's own, to act on behalf of an API caller. */
  token?: string | undefined;
}

export type SendNomadCall = <T>(
  call: NomadCall,
  decode: (value: unknown) => T,
  options?: NomadCallOptions,
) => Promise<T>;

/** Nomad takes these ends of a job's path for another endpoint, even if they are a part of the job's ID. */
const JOB_ENDPOINT =
  /\/(actions?|allocations|deployments?|dispatch|evaluate|evaluations|force|payload|plan|revert|scale|services|stable|submission|summary|tag|versions)$/;
const jobVersions = json.property("Versions", json.anyArray);

/** Reads a job whose ID a user has chosen. A job such as `team/plan` has no path of its own, but the list of its versions has. */
export function readJob<T>(
  send: SendNomadCall,
  { jobId, namespace }: JobName,
  decode: (job: unknown) => T,
  options?: NomadCallOptions,
): Promise<T> {
  if (!JOB_ENDPOINT.test(jobId)) return send(jobRead("job", jobPath(jobId), { namespace }), decode, options);
  const decodeNewest = (value: unknown) => decode(jobVersions.read(value)[0]);
  return send(jobRead("job", `${jobPath(jobId)}/versions`, { namespace }), decodeNewest, options);
}

/** If `index` is set, the read is a blocking query: it waits for a newer index, for at most `waitMs`. */
export type BlockingCallOptions = NomadCallOptions & { index?: string | undefined; waitMs?: number };

/** A value with its X-Nomad-Index, which a blocking query needs to wait for the next change. */
export interface Indexed<T> {
  value: T;
  index: string;
}

/** Holds a job in the format of Nomad's JSON API. The client passes it through and reads only its ID. */
export type JobDocument = Readonly<Record<string, unknown>> & { readonly ID: string };

/**
 * Returns true if the error concerns only the requested job or allocation, so that the caller can go on to read other
 * ones.
 */
export function isSingleItemError(error: unknown): error is NomadError {
  return error instanceof NomadError && ["too-large", "protocol", "not-found"].includes(error.code);
}

/** Returns true if Nomad responded with an error, so that a call about another job or node can still succeed. */
export function isRefusal(error: unknown): error is NomadError {
  return error instanceof NomadError && !["unreachable", "timeout", "aborted"].includes(error.code);
}

/** Returns the capability, such as `submit-job`, if the call failed because the token lacks it in the job's namespace. */
export function missingCapability(error: unknown): string | undefined {
  return error instanceof NomadError ? error.fields.permission?.split("namespace:")[1] : undefined;
}

export class NomadError extends AgentError {
  override readonly name = "NomadError";

  /**
   * Returns true if nothing listens at Nomad's address. Callers do not log that as an error, because many nodes run no
   * Nomad.
   */
  get absent(): boolean {
    return this.code === "unreachable" && (this.fields.errno === "ECONNREFUSED" || this.fields.errno === "ENOENT");
  }
}
