// Writes the index of commands into docs/reference/commands.md, between <!-- commands --> and <!-- commandsstop -->.
// It reads the manifest, so run scripts/manifest.mjs first. `--check` fails if the page is out of date.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./children.mjs";

const page = join(root, "docs/reference/commands.md");
const [START, END] = ["<!-- commands -->", "<!-- commandsstop -->"];
const committed = readFileSync(page, "utf8");
if (!committed.includes(START) || !committed.includes(END))
  throw new Error(`docs/reference/commands.md has no ${START} and ${END}: put both where the commands belong`);

const { commands } = JSON.parse(readFileSync(join(root, "oclif.manifest.json"), "utf8"));
const lines = Object.entries(commands)
  .filter(([id, { hidden, aliases }]) => !hidden && id !== "help" && !aliases.includes(id))
  .toSorted(([a], [b]) => (a < b ? -1 : 1))
  .map(([id, { summary, description }]) => `- \`${id.replaceAll(":", " ")}\`: ${summary ?? description}`);

const text = [committed.split(START)[0] + START, ...lines, END + committed.split(END)[1]].join("\n");
if (!process.argv.includes("--check")) writeFileSync(page, text);
else if (text !== committed) {
  console.error("docs/reference/commands.md is out of date: run `node scripts/readme-commands.mjs` and commit it");
  process.exitCode = 1;
}
