/** Asks the operator before a command changes a cluster. */
import { createInterface } from "node:readline";
import { CommandError } from "./command-error.js";
import { UsageError } from "./failure.js";

/** With --json, the plan is not printed, so nobody could answer. Throws UsageError. */
export function requireAnswerForJson(flags: { json?: boolean | undefined; yes: boolean; "dry-run": boolean }): void {
  if (flags.json === true && !flags.yes && !flags["dry-run"]) throw new UsageError("--json needs --yes or --dry-run.");
}

/** Rejects with CommandError unless the answer is yes, and with UsageError if standard input ends without one. */
export async function confirm(question: string): Promise<void> {
  process.stderr.write(`${question} [y/N] `);
  const lines = createInterface({ input: process.stdin, terminal: false });
  const { value, done } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  if (!process.stdin.isTTY) process.stderr.write("\n");
  if (done === true) throw new UsageError("Nothing was changed. In a script, add --yes.");
  if (!/^y(es)?$/i.test(value.trim())) throw new CommandError("declined", "Nothing was changed.");
}
