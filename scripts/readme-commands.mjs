// Writes the command reference into docs/reference/commands.md, between <!-- commands --> and <!-- commandsstop -->.
// `oclif readme` generates it from the manifest, so run scripts/manifest.mjs first. Flags that several commands share
// are printed once. `--check` fails if the page is out of date.
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { root, tool } from "./children.mjs";

const page = join(root, "docs/reference/commands.md");
const [START, END] = ["<!-- commands -->", "<!-- commandsstop -->"];
const committed = readFileSync(page, "utf8");
if (!committed.includes(START) || !committed.includes(END))
  throw new Error(`docs/reference/commands.md has no ${START} and ${END}: put both where the commands belong`);

const text = sharedOnce(generated());
if (!process.argv.includes("--check")) writeFileSync(page, text);
else if (text !== committed) {
  console.error("docs/reference/commands.md is out of date: run `node scripts/readme-commands.mjs` and commit it");
  process.exitCode = 1;
}

function generated() {
  const work = mkdtempSync(join(tmpdir(), "ibrl-readme-"));
  try {
    const copy = join(work, "commands.md");
    writeFileSync(copy, committed);
    const [node, ...args] = tool(
      "oclif/bin/run.js",
      "readme",
      "--readme-path",
      copy,
      "--plugin-directory",
      root,
      "--no-aliases",
      "--no-source-links",
    );
    // These variables give the same text on every machine: they fix the width, use the built commands, and skip oclif's
    // version check.
    const env = {
      ...process.env,
      COLUMNS: "100",
      NODE_ENV: "production",
      NO_COLOR: "1",
      OCLIF_SKIP_NEW_VERSION_CHECK: "true",
    };
    delete env.FORCE_COLOR;
    execFileSync(node, args, { cwd: root, env, stdio: ["ignore", "ignore", "inherit"] });
    return readFileSync(copy, "utf8");
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

/** Moves each group of flags that three or more commands have to the top. Each command then only names those flags. */
function sharedOnce(whole) {
  const [before, rest] = whole.split(START);
  const [commands, after] = rest.split(END);
  const GROUP = /^([A-Z]+ FLAGS)\n((?: {2}.*\n)+)\n?/gm;
  const namesIn = (flags) => Array.from(flags.matchAll(/^ {2}--([\w-]+)/gm), ([, name]) => `\`--${name}\``);
  const groups = Array.from(commands.matchAll(GROUP), ([, title, flags]) => ({ title, flags, names: namesIn(flags) }));
  // If several groups have the same title, the largest includes the flags of the others.
  const shared = groups
    .filter(({ flags }) => groups.filter((each) => each.flags === flags).length > 2)
    .sort((a, b) => b.names.length - a.names.length)
    .filter((group, i, all) => all.findIndex(({ title }) => title === group.title) === i);
  const isShared = (title, names) =>
    shared.some((group) => group.title === title && names.every((name) => group.names.includes(name)));
  const [list, ...sections] = commands.split("\n## ");
  const short = sections.map((section) => {
    const named = [];
    // All flags of the sidecar are in settings.md.
    const isSidecar = section.startsWith("`hypercore sidecar ");
    const kept = section.replace(GROUP, (group, title, flags) => {
      if (isSidecar) return "";
      if (!isShared(title, namesIn(flags))) return group;
      named.push(...namesIn(flags));
      return "";
    });
    // The description repeats the summary above it, so the repetition is removed.
    const summary = /\n\n(.+)\n\n```/.exec(kept)?.[1] ?? "";
    const also = [
      ...(isSidecar ? ["Also: all [settings](settings.md)."] : []),
      ...(named.length > 0 ? [`[Also](#flags-of-several-commands): ${named.join(", ")}`] : []),
    ];
    return kept
      .replace(`DESCRIPTION\n  ${summary}\n\n  `, "DESCRIPTION\n  ")
      .replace(`DESCRIPTION\n  ${summary}\n`, "")
      .replace(/\n{3,}/g, "\n\n")
      .replace(/\n+```\s*$/, ["\n```\n", ...also, ""].join("\n"));
  });
  const flags = shared.map((group) => `${group.title}\n${group.flags}`).join("\n");
  const first = `Flags of several commands\n\n\`\`\`\n${flags}\`\`\`\n`;
  return `${[`${before}${START}${list}`, first, ...short].join("\n## ")}${END}${after}`;
}
