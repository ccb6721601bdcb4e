/**
 * Earlier releases, built from this repository's own history: hosts that are not updated yet run them beside today's.
 */
import { execFile, execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { projectRoot } from "../../src/dev/project-root.js";
import type { RunFolder } from "../../src/dev/run-folder.js";

const FIRST_RELEASE = "bab812383d03e9df1f17e569261726a07360758a";
/** The last release whose sidecars do not scan. */
export const RELEASE_0_2 = "33d0764bc9a3781d0092f2a8a7bd33485d934691";
const run = promisify(execFile);

/** For `testUnless`: a shallow clone, or an unpacked archive, does not have it. */
export function whyNoRelease(commit = FIRST_RELEASE): string | null {
  try {
    execFileSync("git", ["cat-file", "-e", `${commit}^{commit}`], { cwd: projectRoot(), stdio: "ignore" });
    return null;
  } catch {
    return `needs a clone with its history: there is no commit ${commit.slice(0, 7)}`;
  }
}

/** Its project folder, for `Host.project`. It takes half a minute on a busy machine. */
export async function builtRelease(folder: RunFolder, commit = FIRST_RELEASE): Promise<string> {
  const root = projectRoot();
  const project = join(folder.path, "released");
  const packages = join(project, "node_modules");
  mkdirSync(packages, { recursive: true });
  const archive = join(folder.path, "released.tar");
  await run("git", ["archive", `--output=${archive}`, commit], { cwd: root });
  await run("tar", ["-x", "-f", archive, "-C", project]);
  // Each by itself: `.cache` has what the build of this project knows of its own outputs.
  for (const name of readdirSync(join(root, "node_modules")))
    if (name !== ".cache") symlinkSync(join(root, "node_modules", name), join(packages, name));
  await run(process.execPath, [join(project, "scripts/build.mjs")], { cwd: project });
  return project;
}
