/** Builds earlier releases from the Git history, for tests of updates and of clusters that run mixed versions. */
import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { TEST_CACHE } from "./needs.js";
import { packagesFor } from "./release-packages.js";

/** Tests update an install of this release, which stored its files and tokens in other variables. */
export const RELEASE_0_8 = "359b834237b69712f1be078fc85e9d83721850cc";
/** Tests update an install of this release, which stored its program on the sticky disk. */
export const RELEASE_0_10 = "f0b41a38f7d903d9e5da45d7d6083188faa0e515";
/** Tests update an install of this release, which stored an invalid address for the controllers' node in Consul. */
export const RELEASE_0_11 = "c6c93c8f1dad0a123075e1df74c5c1630706893a";
/** Only the programs of this release must work beside the current ones. Users update from it. */
export const LAST_RELEASE = "83cc2c0ad";
const run = promisify(execFile);

/** Returns a skip reason for `testUnless` if the commit is missing, as in a shallow clone or an unpacked archive. */
export function whyNoRelease(commit: string): string | null {
  try {
    execFileSync("git", ["cat-file", "-e", `${commit}^{commit}`], { cwd: projectRoot(), stdio: "ignore" });
    return null;
  } catch {
    return `needs a clone with its history: there is no commit ${commit.slice(0, 7)}`;
  }
}

/** Copies the built release into the folder, and returns its directory, for `Host.project`. */
export async function builtRelease(folder: RunFolder, commit: string): Promise<string> {
  const project = join(folder.path, `released-${commit.slice(0, 7)}`);
  // The test gets a copy, because it may change the release or run it as another user.
  await run("cp", ["-a", `${await cachedRelease(commit)}/.`, project]);
  // packTarball() gives a release today's Node.js, which needs today's libatomic.
  await run("cp", ["-a", join(projectRoot(), "libatomic"), project]);
  return project;
}

/** A build links to this checkout's packages, so it is kept until they change. */
async function cachedRelease(commit: string): Promise<string> {
  const root = projectRoot();
  const hash = createHash("sha256")
    .update(`${root} ${process.version}`)
    .update(readFileSync(join(root, "package-lock.json")))
    .digest("hex");
  const directory = join(TEST_CACHE, `release-${commit.slice(0, 7)}-${hash.slice(0, 16)}`);
  if (existsSync(directory)) return directory;
  mkdirSync(TEST_CACHE, { recursive: true });
  const scratch = mkdtempSync(`${directory}-`);
  try {
    await buildRelease(commit, join(scratch, "project"));
    // Another test file can have built the same release meanwhile.
    if (!existsSync(directory)) renameSync(join(scratch, "project"), directory);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return directory;
}

async function buildRelease(commit: string, project: string): Promise<void> {
  const root = projectRoot();
  const packages = join(project, "node_modules");
  mkdirSync(packages, { recursive: true });
  const archive = `${project}.tar`;
  await run("git", ["archive", `--output=${archive}`, commit], { cwd: root });
  await run("tar", ["-x", "-f", archive, "-C", project]);
  const installed = await packagesFor(project);
  // Packages are linked one by one to leave out `.cache`, which holds the build state of the current checkout.
  for (const name of readdirSync(installed))
    if (name !== ".cache") symlinkSync(join(installed, name), join(packages, name));
  // The types of a release were checked when it was made, and checking them takes most of the build's time.
  const config = join(project, "tsconfig.json");
  writeFileSync(config, readFileSync(config, "utf8").replace('"compilerOptions": {', '$& "noCheck": true,'));
  await run(process.execPath, [join(project, "scripts/build.mjs")], { cwd: project });
}
