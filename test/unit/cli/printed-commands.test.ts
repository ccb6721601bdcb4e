/** Reads the commands that messages quote from the source, and compares each with the definition of that command. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

interface Definition {
  args: Record<string, { required?: boolean }>;
  flags: Record<string, { type: "boolean" | "option" }>;
}

const read = (...path: string[]) => readFileSync(join(projectRoot(), ...path), "utf8");
const { commands } = JSON.parse(read("oclif.manifest.json")) as { commands: Record<string, Definition> };

/** The words that follow the program's name, up to the closing quote or a pipe. */
const QUOTED_COMMAND = /(?:`|<code>)hypercore ((?:\$\{[^}]*\}|[^`\\<|\n])*)/g;

/** Returns the commands without comments, and with the word VALUE for each expression. */
function quotedCommandsOf(source: string): string[] {
  const code = source.replace(/\/\*[\s\S]*?\*\/|^\s*\/\/.*/gm, "").replace(/["`] \+\s+["`]/g, "");
  return [...code.matchAll(QUOTED_COMMAND)].map(([, line = ""]) => line.replace(/\$\{[^}]*\}/g, "VALUE").trim());
}

function mistakeIn(line: string): string | undefined {
  const words = line.split(" ");
  if (words.includes("...") || words.includes("--help")) return undefined;
  const id = words.splice(0, words.slice(0, 2).join(":") in commands ? 2 : 1).join(":");
  const command = commands[id];
  // A line whose command is computed cannot be judged here.
  if (command === undefined) return /^[a-z]+$/.test(id) ? "unknown command" : undefined;
  const args: string[] = [];
  for (let word = words.shift(); word !== undefined; word = words.shift()) {
    const [, name, value] = /^--([a-z-]+)(=.*)?/.exec(word) ?? [];
    const flag = name && (command.flags[name] ?? command.flags[name.replace(/^no-/, "")]);
    if (name === undefined) args.push(word);
    else if (!flag) return `unknown flag ${word}`;
    else if (flag.type === "option" && !value && (words.shift() ?? "--").startsWith("--"))
      return `${word} needs a value`;
  }
  const required = Object.values(command.args).filter((arg) => arg.required).length;
  const needsNode = id === "silence:add" && !/--meta|--cluster/.test(line);
  return args.length < (needsNode ? 1 : required) ? "missing argument" : undefined;
}

describe("the commands that messages quote", () => {
  test("have their arguments and only known flags, or mark what to fill in", () => {
    const files = readdirSync(join(projectRoot(), "src"), { recursive: true, encoding: "utf8" });
    const lines = files.filter((file) => /\.tsx?$/.test(file)).flatMap((file) => quotedCommandsOf(read("src", file)));
    expect(lines.length).toBeGreaterThan(150);
    expect(lines.flatMap((line) => (mistakeIn(line) ? `${line}: ${mistakeIn(line)}` : []))).toEqual([]);
  });

  test.each([
    ["silence add --accept", "missing argument"],
    ["policy render --no-spread", "missing argument"],
    ["install --rebalance", "--rebalance needs a value"],
    ["cluster metrics --colour", "unknown flag --colour"],
    ["clusters list", "unknown command"],
  ])("would not pass as `%s`", (line, mistake) => {
    expect(mistakeIn(line)).toBe(mistake);
  });
});
