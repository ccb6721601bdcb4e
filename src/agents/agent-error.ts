/**
 * Why a call to a local agent failed. ConsulError and NomadError are made of it, so that callers can tell whose it is.
 */

export type AgentErrorCode =
  | "unreachable" // no answer: connection refused or lost, DNS, no such socket, certificate not trusted
  | "timeout"
  | "aborted"
  | "permission" // 403; `fields.permission` names the ACL rule that is missing, if it is known
  | "not-found"
  | "no-leader" // the agent answers, but its servers have no leader
  | "rate-limited" // 429, or the 503 of a Consul leader's rate limit
  | "server" // other 5xx
  | "too-large" // the answer is larger than the caller accepts
  | "conflict" // the job is not at the expected index
  | "rejected" // other 4xx: the agent does not accept the request
  | "protocol"; // not an answer of this agent: HTML, wrong shape

export abstract class AgentError<Code extends AgentErrorCode = AgentErrorCode> extends Error {
  constructor(
    readonly code: Code,
    readonly operation: string,
    message: string,
    readonly fields: { status?: number; permission?: string; address?: string; errno?: string } = {},
    options?: ErrorOptions,
  ) {
    super(message, options);
  }

  /** True if the same call can succeed later without a change by anybody. */
  get transient(): boolean {
    return ["unreachable", "timeout", "no-leader", "rate-limited", "server", "protocol"].includes(this.code);
  }
}

/** Undefined if the call fails with this code. */
export async function unless<T>(code: AgentErrorCode, call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (error) {
    if (error instanceof AgentError && error.code === code) return undefined;
    throw error;
  }
}
