/** Repeats each extraction of the slow suites, so that an edit of the manual cannot break one of them unnoticed. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { printedBlock, printedCommands } from "../../harness/how-to-pages.js";
import { awsFlagsWithRanges, tariffFlags } from "../../harness/tariffs.js";

/** A definition such as `fromInstallPage`, which binds printedCommands() to one page. */
const SHORTHAND = /const (from\w*Page) = \(text: string\) => printedCommands\("(.+?)", text\)/g;
const CALL = /\b(printedBlock|printedCommands|from\w*Page)\(((?:"[^"]*"|[^")])*)\)/g;

const directory = join(projectRoot(), "test");
const sources = readdirSync(directory, { recursive: true, encoding: "utf8" })
  .filter((file) => /^(harness|integration|long)\/.*\.ts$/.test(file) && file !== "harness/how-to-pages.ts")
  .map((file) => ({ file, source: readFileSync(join(directory, file), "utf8") }));

const shorthandsIn = (source: string) => Array.from(source.matchAll(SHORTHAND), ([, name, page]) => ({ name, page }));
const exported = sources
  .filter(({ file }) => file.startsWith("harness/"))
  .flatMap(({ source }) => shorthandsIn(source));

const calls = sources.flatMap(({ file, source }) =>
  Array.from(source.replace(SHORTHAND, "").matchAll(CALL), ([, name, list = ""]) => {
    const page = [...shorthandsIn(source), ...exported].find((shorthand) => shorthand.name === name)?.page;
    return { file, name, list: page === undefined ? list : `"${page}", ${list}` };
  }),
);

describe("the blocks that suites extract from the manual", () => {
  test("are found in the suites' source", () => {
    expect(calls.map(({ file }) => file)).toEqual(
      expect.arrayContaining(["long/datacenters.test.ts", "long/following.test.ts", "integration/journey.test.ts"]),
    );
  });

  test.each(calls)("$file finds $list", ({ name, list }) => {
    const extract: (...literals: string[]) => string | string[] =
      name === "printedBlock" ? printedBlock : printedCommands;
    const literals = JSON.parse(`[${list.replace(/,\s*$/, "")}]`) as string[];
    expect(extract(...literals)).not.toHaveLength(0);
  });

  test("include the providers' tariffs", () => {
    const tariffs = [tariffFlags("AWS"), tariffFlags("Google Cloud"), tariffFlags("Hetzner"), awsFlagsWithRanges()];
    for (const flags of tariffs) expect(flags).toContainEqual(expect.stringMatching(/^--beacon-price=/));
  });

  test("are read in no other way", () => {
    const readers = sources.filter(({ source }) => /["`]docs\//.test(source) && source.includes("readFile"));
    expect(readers.map(({ file }) => file)).toEqual(["harness/tariffs.ts"]);
  });
});

describe("printedCommands", () => {
  test("throws if the block is on another page", () => {
    expect(() => printedCommands("secure-consul.md", "/CN=ibrl-ca")).toThrow("has no console block");
  });

  test("throws if the block has only root's commands", () => {
    expect(() => printedCommands("upgrade.md", "userdel")).toThrow("has no command");
  });
});
