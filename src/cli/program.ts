/**
 * Runs `hypercore` as a program of its own. Whatever changes the whole process belongs here, because another oclif CLI
 * that has us as a plug-in loads only the commands.
 */
import { readFileSync } from "node:fs";
import { flush, handle, type Interfaces, run, settings } from "@oclif/core";
import { keepHeapSmall } from "../runtime/heap.js";
import { extendCompletion } from "./command/completion.js";
import { showHelp } from "./command/help.js";
import { hasHelpFlag } from "./flags/go-style.js";
import { withLocaleSafeOutput } from "./terminal/ascii.js";

/** `root` is the package's directory. oclif finds the commands in the module `target`, or else as package.json says. */
export async function runProgram(argv: string[], root: string, target?: string): Promise<void> {
  tolerateClosedPipes();
  keepHeapSmall();
  // With NODE_ENV=development, oclif would look for TypeScript sources.
  settings.enableAutoTranspile = false;
  const pjson = JSON.parse(readFileSync(`${root}/package.json`, "utf8")) as Interfaces.PJSON;
  if (target !== undefined) pjson.oclif.commands = { strategy: "explicit", target, identifier: "COMMANDS" };
  // There is no command that installs plug-ins, so oclif need not search the home directory for any.
  const options = { root, pjson, userPlugins: false };
  const [first = ""] = argv;
  try {
    if (argv.length === 0 || first === "help" || hasHelpFlag(argv))
      await withLocaleSafeOutput(() => showHelp(argv, options));
    else await run(/^(-?version|-v)$/.test(first) ? ["--version"] : argv, options);
    if (first.startsWith("autocomplete")) await extendCompletion(options);
    await flush();
  } catch (error) {
    // The help text would push the error off the screen.
    await handle(Object.assign(error as Error, { showHelp: false }));
  }
}

/** In `hypercore … | head` the reader leaves early, which is not an error. A closed stderr must not end a daemon. */
function tolerateClosedPipes(): void {
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code === "EPIPE") process.exit();
    throw error;
  });
  process.stderr.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code !== "EPIPE") throw error;
  });
}
