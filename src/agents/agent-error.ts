/**
 * Defines the base class of errors in calls to the local Consul or Nomad agent. The subclass, ConsulError or
 * NomadError, says which agent failed.
 */

export type AgentErrorCode =
  | "unreachable" // There was no response: the connection was refused or lost, or DNS, the socket path, TLS or a proxy failed.
  | "timeout"
  | "aborted"
  | "permission" // The status was 403. `fields.permission` names the missing ACL rule, if it is known.
  | "not-found"
  | "no-leader" // The agent responds, but its servers have no leader.
  | "rate-limited" // The status was 429, or 503 from the rate limit of Consul's leader.
  | "server" // The status was any other 5xx.
  | "too-large" // The response is larger than the caller's limit.
  | "conflict" // The job's modify index is not the expected one.
  | "rejected" // The status was any other 4xx: the agent does not accept the request.
  | "protocol"; // The response is not from the agent's API: it is HTML, or JSON of the wrong shape.

interface AgentErrorFields {
  status?: number;
  permission?: string;
  address?: string;
  errno?: string;
  /** The way around the HTTP proxy, if one was used and the agent's response did not arrive. */
  proxyAdvice?: string;
}

export abstract class AgentError<Code extends AgentErrorCode = AgentErrorCode> extends Error {
  constructor(
    readonly code: Code,
    readonly operation: string,
    message: string,
    readonly fields: AgentErrorFields = {},
    options?: ErrorOptions,
  ) {
    super(message, options);
  }

  /** Returns true if a retry can succeed without any change to the request or the configuration. */
  get transient(): boolean {
    return ["unreachable", "timeout", "no-leader", "rate-limited", "server", "protocol"].includes(this.code);
  }
}

/** Resolves with undefined if the call fails with this error code. Any other error is rethrown. */
export async function undefinedOnError<T>(code: AgentErrorCode, call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (error) {
    if (error instanceof AgentError && error.code === code) return undefined;
    throw error;
  }
}
