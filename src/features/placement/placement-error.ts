/** Defines the errors of Spawn, Stop, Logs and policy requests. api/placement-status.ts maps them to gRPC and HTTP. */
import { AgentError } from "../../agents/agent-error.js";

export type PlacementErrorCode =
  | "invalid" // A field of the request is invalid. The message names the field and its range.
  | "not-found" // IBRL has placed no such workload.
  | "not-a-placer" // This sidecar was started without --enable-placement.
  | "no-match" // No node satisfies the policy, or there is no node.
  | "nobody-runs-it" // Every node that was chosen was then rejected.
  | "conflict" // The request ID belongs to another request, or to a workload that was stopped.
  | "refused" // Nomad does not accept the job.
  | "denied" // The Nomad token lacks the permission.
  | "unavailable"; // Nomad or Consul timed out or has no leader. The caller can repeat the request.

export class PlacementError extends Error {
  override readonly name = "PlacementError";
  constructor(
    readonly code: PlacementErrorCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** Creates the error for an invalid request field. `problem` completes the sentence and states the valid range. */
export function invalidFieldError(field: string, problem: string): PlacementError {
  return new PlacementError("invalid", `${field} ${problem}`);
}

/** Converts an error of Nomad or Consul to a PlacementError, and returns any other error unchanged. */
export function toPlacementError(error: unknown, isPastDeadline = false): unknown {
  if (!(error instanceof AgentError)) return error;
  const text = isPastDeadline ? `no answer before the call's deadline: ${error.message}` : error.message;
  return new PlacementError(toPlacementErrorCode(error), text, { cause: error });
}

const OUTAGE_CODES: ReadonlySet<string> = new Set(["unreachable", "aborted", "no-leader", "rate-limited"]);

/** Returns true if Nomad or Consul is unavailable, which means that the request itself is not at fault. */
export function isOutage(error: unknown): boolean {
  return error instanceof AgentError && OUTAGE_CODES.has(error.code);
}

function toPlacementErrorCode(error: AgentError): PlacementError["code"] {
  if (error.code === "permission") return "denied";
  if (error.code === "rejected") return "refused";
  return error.code === "not-found" ? "not-found" : "unavailable";
}
