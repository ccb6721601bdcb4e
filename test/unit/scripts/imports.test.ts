import { spawnSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

/** Runs the check on a source tree that has these files, and returns its exit code and its complaints. */
function check(files: Record<string, string>): [number | null, string] {
  const source = tempDir("ibrl-imports-");
  for (const [file, text] of Object.entries(files)) {
    mkdirSync(dirname(join(source, file)), { recursive: true });
    writeFileSync(join(source, file), text);
  }
  const script = join(projectRoot(), "scripts/imports.mjs");
  const { status, stderr } = spawnSync(process.execPath, [script, source], { encoding: "utf8" });
  return [status, stderr.trim()];
}

describe("scripts/imports.mjs", () => {
  test("accepts a feature that imports the core", () => {
    expect(check({ "features/bandwidth/a.ts": 'import { b } from "../../core.js";', "core.ts": "" })).toEqual([0, ""]);
  });

  test.each([
    ["core.ts", 'import type { B } from "./features/bandwidth/b.js";', "features/bandwidth/b.ts"],
    ["api/a.ts", 'await import("../features/placement/b.js");', "features/placement/b.ts"],
    ["runtime/a.ts", 'import "../policy/b.js";', "policy/b.ts"],
    ["sidecar/watch/a.ts", 'export { b } from "../publish/b.js";', "sidecar/publish/b.ts"],
  ])("refuses an upward import in %s", (file, text, target) => {
    expect(check({ [file]: text, [target]: "" })).toEqual([
      1,
      `${file} imports ${target}, which is in a layer above it`,
    ]);
  });

  test("refuses a circle that only type imports close", () => {
    const files = {
      "beacon/a.ts": 'import { b } from "./b.js";',
      "beacon/b.ts": 'import { c } from "./c.js";',
      "beacon/c.ts": 'import type { A } from "./a.js";',
    };
    expect(check(files)).toEqual([1, "circle of imports: beacon/a.ts -> beacon/b.ts -> beacon/c.ts -> beacon/a.ts"]);
  });

  test("refuses a file that is in no layer", () => {
    expect(check({ "sidecar/misc/a.ts": "" })).toEqual([
      1,
      expect.stringContaining("sidecar/misc/a.ts is in no layer"),
    ]);
  });
});
