// Provides the copy of one commit in which the long suites run. In a checkout that somebody edits, a suite would
// rebuild the bundle under the sidecars of the other lane.
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root, testCache } from "../children.mjs";

const git = (directory, ...args) => execFileSync("git", args, { cwd: directory, encoding: "utf8" }).trim();

/**
 * Checks out HEAD, and reserves the copy until this process exits. Throws if another run has it. The path is always the
 * same, because the builds of earlier releases are cached by it.
 */
export function checkOutHead() {
  const directory = join(testCache(), "long");
  mkdirSync(directory, { recursive: true });
  lock(`${directory}.pid`);
  const commit = git(root, "rev-parse", "HEAD");
  git(directory, "init", "--quiet");
  git(directory, "fetch", "--quiet", "--update-shallow", root, "HEAD");
  git(directory, "checkout", "--quiet", "--force", "--detach", commit);
  git(directory, "clean", "--quiet", "--force", "-d");
  return { directory, commit, lacksEdits: git(root, "status", "--porcelain") !== "" };
}

function lock(file) {
  const holder = existsSync(file) ? Number(readFileSync(file, "utf8")) : 0;
  if (holder > 0 && isRunning(holder))
    throw new Error(`Process ${holder} is already running long suites. If it is another program, delete ${file}.`);
  writeFileSync(file, String(process.pid));
  process.once("exit", () => rmSync(file, { force: true }));
}

function isRunning(pid) {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}
