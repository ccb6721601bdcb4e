/**
 * Runs `hypercore` as a program of its own. Whatever changes the whole process belongs here, because another oclif CLI
 * that has us as a plug-in loads only the commands.
 */
import { readFileSync } from "node:fs";
import { Errors, flush, handle, type Interfaces, Plugin, run, settings } from "@oclif/core";
import { keepHeapSmall } from "../runtime/heap.js";
import { extendCompletion } from "./command/completion.js";
import { UsageError } from "./command/failure.js";
import { showHelp } from "./command/help.js";
import { earlyFlagText } from "./command/not-found.js";
import { hasHelpFlag } from "./command/flags/go-style.js";
import { withLocaleSafeOutput } from "./terminal/ascii.js";
import { printNote } from "./terminal/wrap.js";

type CommandExport = Record<"target" | "identifier", string>;

/** `root` is the package's directory. oclif finds the command in the export `only`, or else as package.json says. */
export async function runProgram(argv: string[], root: string, only?: CommandExport): Promise<void> {
  tolerateClosedPipes();
  keepHeapSmall();
  // With NODE_ENV=development, oclif would look for TypeScript sources.
  settings.enableAutoTranspile = false;
  const pjson = JSON.parse(readFileSync(`${root}/package.json`, "utf8")) as Interfaces.PJSON;
  // There is no command that installs plug-ins, so oclif need not search the home directory for any.
  const options = { root, pjson, userPlugins: false };
  const [first = "", second = ""] = argv;
  try {
    if (argv.length === 0 || first === "help" || hasHelpFlag(argv))
      await withLocaleSafeOutput(() => showHelp(argv, options));
    else if (Object.hasOwn(pjson.oclif.topics ?? {}, first) && second.startsWith("-")) throw flagAfterTopic(argv);
    else if (only !== undefined) await run(argv, { root, plugins: await pluginWith(only, root, pjson) });
    else await run(/^(-?version|-v)$/.test(first) ? ["--version"] : argv, options);
    if (first.startsWith("autocomplete")) await extendCompletion(options);
    // A terminal needs no flush, and one that has closed would fail it.
    if (!process.stdout.isTTY) await flush();
  } catch (error) {
    // oclif would break commands and paths across lines, even in a pipe, and its help would push the error off the screen.
    const isExpected = error instanceof Errors.CLIError && !(error instanceof Errors.ExitError);
    if (isExpected) printNote(`Error: ${error.message}`);
    await handle(Object.assign(error as Error, { skipOclifErrorHandling: isExpected }));
  }
}

/** oclif would print the topic's help and exit with 0, so that a script would take the command for done. */
function flagAfterTopic([topic, ...rest]: readonly string[]): UsageError {
  // Vistara Hypercore starts a node with `hypercore cluster` and such flags.
  const startsNode = topic === "cluster" && rest.some((word) => /^--?([a-z-]*bind-addr|base-url)\b/.test(word));
  const advice = startsNode
    ? "To start a node, run `hypercore sidecar` beside its Consul agent."
    : `To list the commands, run \`hypercore ${topic} --help\`.`;
  return new UsageError(`${earlyFlagText(rest[0] ?? "")} ${advice}`);
}

/** Reading and sorting the manifest of all commands would take a tenth of the time of a short command. */
async function pluginWith(only: CommandExport, root: string, pjson: Interfaces.PJSON): Promise<Map<string, Plugin>> {
  pjson.oclif.commands = { strategy: "explicit", ...only };
  const plugin = new Plugin({ root, pjson, isRoot: true, ignoreManifest: true });
  await plugin.load();
  return new Map([[plugin.name, plugin]]);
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
