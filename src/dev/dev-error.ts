/** Defines the errors of the local cluster. Programs match on `code`, and users read `message`. */

export type DevErrorCode =
  /** CONSUL_BIN or NOMAD_BIN does not name a working program. */
  | "binary-unusable"
  /** The program is not installed, and could not be fetched or built. */
  | "binary-missing"
  | "process-exited"
  | "not-ready"
  | "no-free-ports"
  | "cgroups-in-use"
  | "bad-option"
  | "command-failed";

export class DevError extends Error {
  override readonly name = "DevError";
  constructor(
    readonly code: DevErrorCode,
    message: string,
  ) {
    super(message);
  }
}

/** Returns an error's message with that of its cause, because `fetch` hides the reason (ECONNREFUSED) in the cause. */
export function reasonOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}
