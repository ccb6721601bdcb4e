// Writes oclif.manifest.json from the bundled commands. With `--check` it fails if the file differs. It uses oclif's
// Plugin class as `oclif manifest` does, because that tool deletes the file first and cannot compare it.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Plugin, settings } from "@oclif/core";
import { root } from "./children.mjs";

const FILE = "oclif.manifest.json";
const path = join(root, FILE);

if (existsSync(join(root, "dist/program"))) {
  const expected = manifestText(await createManifest());
  if (!process.argv.includes("--check")) writeFileSync(path, expected);
  else if (!existsSync(path) || readFileSync(path, "utf8") !== expected) {
    fail(`${FILE} is out of date: run \`npm run generate\` and commit it`);
  }
} else {
  fail("dist/program is missing: run `npm run build` first");
}

async function createManifest() {
  settings.enableAutoTranspile = false; // With NODE_ENV=development, oclif would look for TypeScript sources.
  const plugin = new Plugin({
    errorOnManifestCreate: true,
    ignoreManifest: true,
    respectNoCacheDefault: true,
    root,
    type: "core",
  });
  await plugin.load();
  const commands = Object.entries(plugin.manifest.commands)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([id, command]) => [id, { ...command, usage: usageOf(command) }]);
  return { ...plugin.manifest, commands: Object.fromEntries(commands) };
}

/** Each command takes one line. Indentation would add 100 kB to the package, and to what oclif parses at each start. */
function manifestText({ commands, version }) {
  const lines = Object.entries(commands).map(([id, command]) => `${JSON.stringify(id)}:${JSON.stringify(command)}`);
  return `{"version":${JSON.stringify(version)},"commands":{\n${lines.join(",\n")}\n}}\n`;
}

/** Lists only arguments and required flags. oclif's own line has every flag, and is wrong if one excludes several. */
function usageOf({ args, flags, strict }) {
  const named = Object.values(args).map(({ name, required, multiple }) => {
    const shown = `${name.toUpperCase()}${multiple || strict === false ? "..." : ""}`;
    return required ? shown : `[${shown}]`;
  });
  const required = Object.values(flags).flatMap((flag) =>
    flag.required ? [`--${flag.name} ${flag.helpValue ?? "VALUE"}`] : [],
  );
  return ["<%= command.id %>", ...named, ...required, "[FLAGS]"].join(" ");
}

function fail(message) {
  console.error(message);
  process.exitCode = 1;
}
