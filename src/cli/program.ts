/**
 * The program `hypercore`. oclif gets its commands ready made instead of searching for plug-ins and their files, and
 * only the chosen command is loaded. scripts/bundle.mjs makes the list and one bundle of all this. In another host CLI,
 * oclif finds the same commands by package.json.
 */
import type { Command, Interfaces } from "@oclif/core";
import { handle } from "@oclif/core/handle";
import { flush } from "@oclif/core/flush";
import { run } from "@oclif/core/run";
import { settings } from "@oclif/core/settings";
import { hasHelpFlag } from "./flags/go-style.js";
import { inLocale } from "./terminal/ascii.js";

type Manifest = Readonly<Record<string, Command.Cached>>;

/** Most of a manifest, read only for the help of one command and for shell completion. */
export const DETAILS = ["args", "examples", "flags"] as const;

export interface Program {
  /** The package's folder. */
  root: string;
  pjson: Interfaces.PJSON;
  /** By ID, without DETAILS. */
  commands: Manifest;
  details: () => Manifest;
  load: Readonly<Record<string, () => Promise<{ default: Command.Class }>>>;
}

export async function runProgram(argv: string[], program: Program): Promise<void> {
  settings.enableAutoTranspile = false; // what was compiled is what runs, whatever NODE_ENV says
  const plugin = pluginOf(program);
  const options = { root: program.root, plugins: new Map([[plugin.name, plugin]]) };
  try {
    if (argv.length === 0 || argv[0] === "help" || hasHelpFlag(argv))
      await inLocale(async () => (await import("./command/help.js")).showHelp(argv, options));
    else await run(/^(-?version|-v)$/.test(argv[0] ?? "") ? ["--version"] : argv, options);
    if (argv[0]?.startsWith("autocomplete")) await (await import("./command/completion.js")).extendCompletion(options);
    await flush();
  } catch (error) {
    await handle(Object.assign(error as Error, { showHelp: false })); // it would push the error off the screen
  }
}

function pluginOf({ root, pjson, commands, details, load }: Program): Interfaces.Plugin {
  const hooks = Object.entries(pjson.oclif.hooks ?? {});
  let read: Manifest | undefined;
  const loadable = Object.entries(commands).map(([id, command]) => {
    const known = { ...command, load: () => plugin.findCommand(id, { must: true }) };
    for (const name of DETAILS)
      Object.defineProperty(known, name, { enumerable: true, get: () => (read ??= details())[id]?.[name] });
    return known;
  });
  const plugin: Interfaces.Plugin = {
    _base: "",
    alias: pjson.name,
    name: pjson.name,
    version: pjson.version,
    root,
    pjson,
    type: "core",
    moduleType: "module",
    isRoot: true,
    valid: true,
    hasManifest: true,
    hooks: Object.fromEntries(
      hooks.map(([event, target]) => [event, [{ target: target as string, identifier: "default" }]]),
    ),
    options: { root },
    commandsDir: undefined,
    commandIDs: Object.keys(commands),
    commands: loadable,
    topics: Object.entries(pjson.oclif.topics ?? {}).map(([name, topic]) => ({ ...topic, name })),
    findCommand: async (id: string) => {
      const command = (await load[id]?.())?.default;
      if (command === undefined) throw new Error(`command ${id} not found`);
      return Object.assign(command, { id, plugin });
    },
    load: async () => {},
  };
  return plugin;
}
