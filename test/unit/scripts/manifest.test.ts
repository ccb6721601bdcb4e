/** Compares the manifest of scripts/manifest.mjs with the one that oclif's own tool writes. */
import { execFileSync } from "node:child_process";
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { builtProject, plainEnvironment } from "../../harness/built-cli.js";
import { tempDir } from "../../harness/temp-dir.js";

/** Leaves out the usage lines, which only our script adds. */
const manifestIn = (directory: string): unknown =>
  JSON.parse(readFileSync(join(directory, "oclif.manifest.json"), "utf8"), (key, value: unknown) =>
    key === "usage" && typeof value === "string" ? undefined : value,
  );

test("oclif manifest: finds the commands and flags of the committed manifest", () => {
  // The tool deletes the manifest in its working directory.
  const copy = tempDir("oclif-manifest-");
  for (const path of ["package.json", "dist/program"])
    cpSync(join(builtProject(), path), join(copy, path), { recursive: true });
  execFileSync(process.execPath, [join(builtProject(), "node_modules/oclif/bin/run.js"), "manifest"], {
    cwd: copy,
    env: plainEnvironment({ HOME: copy, OCLIF_SKIP_NEW_VERSION_CHECK: "true" }),
  });
  expect(manifestIn(copy)).toEqual(manifestIn(builtProject()));
});
