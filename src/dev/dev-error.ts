/** Errors of the local cluster. Matched by `code`. Users read `message`. */

export type DevErrorCode =
  /** CONSUL_BIN or NOMAD_BIN is not a program that runs. */
  | "binary-unusable"
  /** Not found, and no source could give it. */
  | "binary-missing"
  | "process-exited"
  | "not-ready"
  | "no-free-ports"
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

/** For messages. fetch hides the reason (ECONNREFUSED) in the cause. */
export function reasonOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? `${error.message}: ${error.cause.message}` : error.message;
}
