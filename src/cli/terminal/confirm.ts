/** Asks the operator before a command changes a cluster. */
import { createInterface } from "node:readline";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";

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
