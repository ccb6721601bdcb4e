/** How Spawn, Stop, Logs and requests about policies fail. features/placement/api/placement-status.ts maps the codes to gRPC and HTTP status. */
import { AgentError } from "../../agents/agent-error.js";

export type PlacementErrorCode =
  | "invalid" // a field of the request; the message names it and its range
  | "not-found" // IBRL has placed no such workload
  | "not-a-placer" // this sidecar was started without --enable-placement
  | "no-match" // no node satisfies the policy, or there is no node
  | "nobody-runs-it" // every node that was chosen was then rejected
  | "conflict" // the request ID belongs to another request, or to a workload that was stopped
  | "refused" // Nomad does not accept the job
  | "denied" // the Nomad token lacks the permission
  | "unavailable"; // Nomad or Consul does not answer in time, or has no leader: send the same request again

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

/** `field`: its name in the request. `problem` contains the valid range. */
export function invalid(field: string, problem: string): PlacementError {
  return new PlacementError("invalid", `${field} ${problem}`);
}

/** An error of Nomad or Consul as the caller sees it. */
export function placementErrorOf(error: unknown, isLate = false): unknown {
  if (!(error instanceof AgentError)) return error;
  const text = isLate ? `no answer before the call's deadline: ${error.message}` : error.message;
  return new PlacementError(codeOf(error), text, { cause: error });
}

const OUTAGES: ReadonlySet<string> = new Set(["unreachable", "aborted", "no-leader", "rate-limited"]);

/** Nomad or Consul does not answer, so the request itself is not at fault. */
export function isOutage(error: unknown): boolean {
  return error instanceof AgentError && OUTAGES.has(error.code);
}

function codeOf(error: AgentError): PlacementError["code"] {
  if (error.code === "permission") return "denied";
  if (error.code === "rejected") return "refused";
  return error.code === "not-found" ? "not-found" : "unavailable";
}
