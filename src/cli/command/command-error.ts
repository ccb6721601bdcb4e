/**
 * Reports what a command cannot do and how to fix that. Scripts read `code` from the JSON output. The class is not in
 * failure.ts, so that programs that import readCluster() do not load oclif.
 */
export class CommandError extends Error {
  override readonly name = "CommandError";
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}
