/** Tests that each protection in test/threats.md names a test that exists, and that runs before every release. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

const { LONG_SUITES } = await import(join(projectRoot(), "scripts/long-suites.mjs"));
const gatePaths = (LONG_SUITES as { gate?: boolean; tests?: string[] }[]).flatMap(({ gate, tests = [] }) =>
  gate ? tests : [],
);

const read = (path: string) => readFileSync(join(projectRoot(), path), "utf8");
const table = read("test/threats.md")
  .split("\n")
  .filter((line) => line.startsWith("| "))
  .slice(1);
const rows = table.map((line) => {
  const [, protection, file, title = ""] = /^\| (.+?) \| \[.+?\]\((.+?)\): (.+) \|$/.exec(line) ?? [];
  return { protection, path: `test/${file}`, title };
});

describe("test/threats.md", () => {
  test("names only tests that exist", () => {
    // A title can begin with that of its describe().
    const exists = ({ path, title }: (typeof rows)[number]) => read(path).includes(title.replace(/^.*?: /, ""));
    expect(rows.length).toBeGreaterThan(0);
    expect(rows.filter((row) => !exists(row))).toEqual([]);
  });

  test("has a test in CI or in the gate for each protection", () => {
    const runs = (path: string) => !path.startsWith("test/long/") || gatePaths.some((one) => path.startsWith(one));
    const tested = new Set(rows.filter(({ path }) => runs(path)).map(({ protection }) => protection));
    expect(rows.filter(({ protection }) => !tested.has(protection))).toEqual([]);
  });
});
