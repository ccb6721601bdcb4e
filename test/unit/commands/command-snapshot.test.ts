/**
 * Guards the commands and flags that users and scripts rely on. Describe any change in CHANGELOG.md, then accept it
 * with `npm run generate`. The test reads oclif.manifest.json, which `npm run check` compares with the code.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

interface FlagEntry {
  name: string;
  char?: string;
  type: "boolean" | "option";
  allowNo?: boolean;
  multiple?: boolean;
  required?: boolean;
  default?: unknown;
  env?: string;
  options?: string[];
}
interface CommandEntry {
  aliases: string[];
  args: Record<string, { required?: boolean }>;
  flags: Record<string, FlagEntry>;
}

const committed = join(projectRoot(), "test/unit/commands/command-snapshot.txt");

function snapshotText(): string {
  const manifest = JSON.parse(readFileSync(join(projectRoot(), "oclif.manifest.json"), "utf8")) as {
    commands: Record<string, CommandEntry>;
  };
  return Object.entries(manifest.commands)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([id, { aliases, args, flags }]) => {
      const head = [
        id.replaceAll(":", " "),
        ...Object.entries(args).map(([name, { required }]) => (required === true ? name : `[${name}]`)),
        ...aliases.map((a) => `(${a})`),
      ];
      const lines = Object.values(flags).map((flag) => `  ${flagLine(flag)}`);
      return [head.join(" "), ...lines.sort(), ""].join("\n");
    })
    .join("\n");
}

function flagLine(flag: FlagEntry): string {
  const names = `${flag.char === undefined ? "" : `-${flag.char}, `}--${flag.allowNo === true ? "[no-]" : ""}${flag.name}`;
  const value =
    flag.type === "boolean" ? "" : `=${flag.options?.join("|") ?? "VALUE"}${flag.multiple === true ? "..." : ""}`;
  const more = [
    ...(flag.required === true ? ["required"] : []),
    ...(flag.default === undefined ? [] : [`default ${JSON.stringify(flag.default)}`]),
    ...(flag.env === undefined ? [] : [`env ${flag.env}`]),
  ];
  return names + value + (more.length === 0 ? "" : `  (${more.join(", ")})`);
}

describe("oclif.manifest.json", () => {
  test("has the commands and flags of the committed snapshot", () => {
    if (process.env["UPDATE_COMMANDS"] === "1") writeFileSync(committed, snapshotText());
    expect(snapshotText().split("\n")).toEqual(readFileSync(committed, "utf8").split("\n"));
  });
});
