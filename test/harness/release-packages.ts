/**
 * Finds the npm packages with which an earlier release is built. It needs its own libraries, or else a library's change
 * of the wire would reach both sides of a test unseen. An installation has over 400 MB, so today's is shared if it can be.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
} from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { projectRoot } from "../../src/runtime/project-root.js";
import { npmEnvironment } from "./built-cli.js";
import { TEST_CACHE } from "./needs.js";

interface LockedPackage {
  version?: string;
  dependencies?: Record<string, string>;
  devDependencies?: Record<string, string>;
}

/** This tool generates the code that encodes the messages, so it counts as a library. */
const MESSAGE_GENERATOR = "protobufjs-cli";

/** Returns a node_modules directory for the release whose sources are in `release`. */
export async function packagesFor(release: string, today = projectRoot(), cache = TEST_CACHE): Promise<string> {
  if (canShare(release, today)) return join(today, "node_modules");
  const hash = createHash("sha256")
    .update(readFileSync(join(release, "package-lock.json")))
    .digest("hex");
  const directory = join(cache, `packages-${hash.slice(0, 16)}`);
  if (!existsSync(directory)) {
    mkdirSync(cache, { recursive: true });
    await install(release, directory);
  }
  return join(directory, "node_modules");
}

/** The release's libraries must have today's versions, with all that they depend on. Its tools only have to exist. */
export function canShare(release: string, today: string): boolean {
  const [old, current] = [readLockFile(release), readLockFile(today)];
  const direct = Object.keys({ ...old[""]?.dependencies, ...old[""]?.devDependencies });
  if (direct.some((name) => current[`node_modules/${name}`] === undefined)) return false;

  const source = readSources(join(release, "src"));
  const isImported = (name: string) => new RegExp(`(from |import\\(|require\\()"${name}["/]`).test(source);
  const libraries = new Set(direct.filter((name) => name === MESSAGE_GENERATOR || isImported(name)));
  // The loop also visits the names that it adds.
  for (const name of libraries) {
    for (const path of Object.keys({ ...old, ...current }).filter((each) => each.endsWith(`node_modules/${name}`))) {
      const owner = /^node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? "";
      if (!libraries.has(owner)) continue;
      if (old[path]?.version !== current[path]?.version) return false;
      for (const dependency of Object.keys(old[path]?.dependencies ?? {})) libraries.add(dependency);
    }
  }
  return true;
}

async function install(release: string, directory: string): Promise<void> {
  const cwd = mkdtempSync(`${directory}-`);
  try {
    for (const file of ["package.json", "package-lock.json"]) copyFileSync(join(release, file), join(cwd, file));
    const flags = ["--include=dev", "--ignore-scripts", "--no-audit", "--no-fund"];
    await promisify(execFile)("npm", ["ci", ...flags], { cwd, env: npmEnvironment() });
    // Another test file can have installed the same packages meanwhile.
    if (!existsSync(directory)) renameSync(cwd, directory);
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

function readLockFile(project: string): Record<string, LockedPackage> {
  const text = readFileSync(join(project, "package-lock.json"), "utf8");
  return (JSON.parse(text) as { packages: Record<string, LockedPackage> }).packages;
}

function readSources(directory: string): string {
  return readdirSync(directory, { recursive: true, encoding: "utf8" })
    .filter((name) => /\.c?tsx?$/.test(name))
    .map((name) => readFileSync(join(directory, name), "utf8"))
    .join("\n");
}
