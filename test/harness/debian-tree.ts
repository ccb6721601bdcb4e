/** Builds a Debian root file system with debootstrap, which tests boot as a host. This requires root and takes about a minute. */
import { execFile } from "node:child_process";
import { chmodSync, copyFileSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";

const run = promisify(execFile);
const MAX_OUTPUT = 1 << 26;

/** Returns why the file system cannot be built, or null if it can. */
export async function whyNoDebianTree(): Promise<string | null> {
  if (process.geteuid?.() !== 0) return "debootstrap needs root";
  const found = await run("sh", ["-c", "command -v debootstrap"]).catch(() => null);
  return found === null ? "there is no program debootstrap: apt-get install debootstrap" : null;
}

/** Installs `packages` in addition to Debian's required packages and the libraries that our packages depend on. */
export async function makeDebianTree(
  root: string,
  packages: readonly string[] = [],
  suite = "bookworm",
): Promise<void> {
  const include = ["libstdc++6", "ca-certificates", ...packages].join(",");
  await run("debootstrap", ["--variant=minbase", `--include=${include}`, suite, root], { maxBuffer: MAX_OUTPUT });
}

/**
 * Installs the Node.js release line that runs the tests in /usr/local/bin, and creates the directory `scratch` for its
 * download. The tree needs the package libatomic1.
 */
export async function addNode(root: string, scratch: string): Promise<void> {
  mkdirSync(scratch);
  writeFileSync(join(scratch, "package.json"), "{}");
  const program = `node-linux-${process.arch}`;
  const major = Number.parseInt(process.versions.node, 10);
  await run("npm", ["install", "--no-audit", "--no-fund", "--ignore-scripts", `${program}@${major}`], { cwd: scratch });
  const installed = join(root, "usr/local/bin/node");
  copyFileSync(join(scratch, "node_modules", program, "bin/node"), installed);
  chmodSync(installed, 0o755);
}
