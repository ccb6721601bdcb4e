// Writes each command and flag into docs/reference/commands.md, between <!-- commands --> and <!-- commandsstop -->.
// It reads the manifest, so run scripts/manifest.mjs first. `--check` fails if the page is out of date.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./children.mjs";

const page = join(root, "docs/reference/commands.md");
const [START, END] = ["<!-- commands -->", "<!-- commandsstop -->"];
const committed = readFileSync(page, "utf8");
if (!committed.includes(START) || !committed.includes(END))
  throw new Error(`docs/reference/commands.md has no ${START} and ${END}: put both where the commands belong`);

/** A flag that this many commands define alike is described once. */
const MIN_SHARING_COMMANDS = 4;
/** A command links to an earlier one that has this many of its other flags. */
const MIN_REPEATED_FLAGS = 2;

const manifest = JSON.parse(readFileSync(join(root, "oclif.manifest.json"), "utf8"));
const commands = Object.entries(manifest.commands)
  .filter(([id, { hidden, aliases }]) => !hidden && id !== "help" && !aliases.includes(id))
  .toSorted(([a], [b]) => (a < b ? -1 : 1))
  .map(([, command]) => command);

const visible = (inputs) => Object.values(inputs).filter(({ hidden }) => !hidden);
const table = (rows) => (rows.length === 0 ? [] : ["| argument or flag | meaning |", "|---|---|", ...rows, ""]);

function row(usage, { summary, description, default: value, env }) {
  const meaning = [summary ?? description, value && `Default: ${value}.`, env && `Variable: ${env}.`].filter(Boolean);
  const cells = [`\`${usage}\``, meaning.join(" ").replaceAll("<%= config.bin %>", "hypercore")];
  return `| ${cells.map((cell) => cell.replaceAll("|", "\\|").replaceAll("\n", " ")).join(" | ")} |`;
}

function flagRow(flag) {
  const name = `${flag.char ? `-${flag.char}, ` : ""}--${flag.allowNo ? "[no-]" : ""}${flag.name}`;
  return row(flag.type === "boolean" ? name : `${name} ${flag.helpValue ?? flag.options?.join("|") ?? "VALUE"}`, flag);
}

const settingsPage = readFileSync(join(root, "docs/reference/settings.md"), "utf8");
const settingRows = new Set(
  visible(manifest.commands.sidecar.flags)
    .filter(({ name }) => settingsPage.includes(`| \`--${name}\``))
    .map(flagRow),
);
/** True if settings.md describes the flag, with the meaning that it has in this command. */
const isSetting = (flag) => settingRows.has(flagRow(flag));

function linkLine(link, flags) {
  return flags.length === 0 ? [] : [`${link}: ${flags.map(({ name }) => `\`--${name}\``).join(", ")}\n`];
}

/** Maps a flag's name to its most frequent row, if enough commands have that row. */
function sharedRows() {
  const all = commands.flatMap(({ flags }) => visible(flags).map((flag) => [flag.name, flagRow(flag)]));
  const countOf = ([, wanted]) => all.filter(([, text]) => text === wanted).length;
  return new Map(all.filter((one) => countOf(one) >= MIN_SHARING_COMMANDS).sort((a, b) => countOf(a) - countOf(b)));
}

const titleOf = ({ id }) => id.replaceAll(":", " ");

/** `described` maps each earlier command's title to the rows of its table. The function adds this command. */
function section(command, shared, described) {
  const { summary, description, args, flags } = command;
  const isShared = (flag) => shared.get(flag.name) === flagRow(flag);
  const own = visible(flags).filter((flag) => !isSetting(flag) && !isShared(flag));
  const [earlier = "", repeated = []] =
    [...described]
      .map(([title, rows]) => [title, own.filter((flag) => rows.includes(flagRow(flag)))])
      .filter(([, same]) => same.length >= MIN_REPEATED_FLAGS)
      .toSorted(([, a], [, b]) => b.length - a.length)[0] ?? [];
  const rows = own.filter((flag) => !repeated.includes(flag)).map(flagRow);
  described.set(titleOf(command), rows);
  return [
    `## ${titleOf(command)}\n`,
    `${summary ?? description}\n`,
    ...table([
      ...visible(args).map((arg) => row((arg.required ? arg.name : `[${arg.name}]`).toUpperCase(), arg)),
      ...rows,
    ]),
    ...linkLine(`As for [${earlier}](#${earlier.replaceAll(" ", "-")})`, repeated),
    ...(command.id === "sidecar"
      ? ["The command also takes all flags of [the settings](settings.md).\n"]
      : linkLine("[Settings](settings.md)", visible(flags).filter(isSetting))),
    ...linkLine("[Shared flags](#shared-flags)", visible(flags).filter(isShared)),
  ];
}

const shared = sharedRows();
const described = new Map();
const lines = [
  ...commands.flatMap((command) => section(command, shared, described)),
  "## Shared flags\n",
  ...table([...shared.values()].sort((a, b) => (a < b ? -1 : 1))),
];

const text = [committed.split(START)[0] + START, ...lines, END + committed.split(END)[1]].join("\n");
if (!process.argv.includes("--check")) writeFileSync(page, text);
else if (text !== committed) {
  console.error("docs/reference/commands.md is out of date: run `npm run generate` and commit it");
  process.exitCode = 1;
}
