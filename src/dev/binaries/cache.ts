/** Caches fetched and built programs as ~/.cache/hypercore-ibrl/bin/NAME-VERSION. */
import { setTimeout as sleep } from "node:timers/promises";
import { existsSync, readdirSync, linkSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { homedir } from "node:os";
import { isAbsolute, join } from "node:path";
import { DevError, reasonOf } from "../dev-error.js";
import type { ProgressStep } from "../progress.js";
import { identifyProcess, isStillRunning, type ProcessIdentity, processIdentity } from "../agents/process-identity.js";
import {
  CRASHES_ON_THIS_CPU,
  type Program,
  inspectProgram,
  DISPLAY_NAMES,
  usableProgram,
  type BinaryRequest,
} from "./program.js";
import * as json from "../../base/json/json-fields.js";

const NEEDS_NEWER_NOMAD =
  "The open-source versions of Nomad crash on this processor. Install Nomad 2.0 or newer " +
  "(https://developer.hashicorp.com/nomad/install), or add --no-nomad.";

/** Returns the cache directory. `$XDG_CACHE_HOME` counts only if it is absolute, as the XDG specification requires. */
export function cacheDirectory(env: NodeJS.ProcessEnv): string {
  const xdg = env["XDG_CACHE_HOME"];
  const base = xdg && isAbsolute(xdg) ? xdg : join(env["HOME"] ?? homedir(), ".cache");
  return join(base, "hypercore-ibrl", "bin");
}

/** Returns the pinned version if it is cached, or else the newest cached version that runs. */
export async function findInCache(wanted: BinaryRequest): Promise<Program | null> {
  const { name, pinned, exactly, env } = wanted;
  const folder = cacheDirectory(env);
  const best = `${name}-${pinned}`;
  const others = (existsSync(folder) ? readdirSync(folder) : []).filter(
    (file) => file.startsWith(`${name}-`) && file !== best,
  );
  others.sort((a, b) => b.localeCompare(a, "en", { numeric: true }));
  for (const file of [best, ...(exactly ? [] : others)]) {
    const found = existsSync(join(folder, file)) ? await usableProgram(wanted, join(folder, file)) : null;
    if (found !== null) return found;
  }
  return null;
}

/**
 * Lets `make` create the program in an empty directory and return its path, then moves it to the cache if it runs.
 * Concurrent processes wait for the first one and use its result. On failure it prints the reason and returns null; it
 * rejects only if the signal aborts, or if no other source can do better. `estimate` tells the user how long or large
 * the work is.
 */
export async function addToCache(
  wanted: BinaryRequest,
  title: string,
  estimate: string,
  make: (folder: string, step: ProgressStep) => Promise<string>,
): Promise<Program | null> {
  const { name, env, progress, signal } = wanted;
  const folder = cacheDirectory(env);
  try {
    await mkdir(folder, { recursive: true });
  } catch (error) {
    progress.note(
      `Cannot keep ${DISPLAY_NAMES[name]} in ${folder}: ${reasonOf(error)}. Set XDG_CACHE_HOME to a directory that you can write to`,
    );
    return null;
  }
  return withCacheLock(join(folder, `.${name}.lock`), wanted, async (waited) => {
    const madeByOther = waited ? await findInCache(wanted) : null;
    if (madeByOther !== null) return madeByOther;
    const step = progress.step(`${title} (${estimate})`);
    const temporary = await mkdtemp(join(folder, `.${name}-`));
    try {
      const made = await inspectProgram(name, await make(temporary, step));
      if (typeof made === "string") throw new Error(made);
      const path = join(folder, `${name}-${made.version}`);
      await rename(made.path, path);
      step.done(`${title}: ${path}`);
      return { ...made, path };
    } catch (error) {
      // The last line of a failed program's output gives the reason.
      step.fail(`${title}: ${signal?.aborted === true ? "interrupted" : reasonOf(error).trim().split("\n").at(-1)}`);
      signal?.throwIfAborted();
      if (reasonOf(error) === CRASHES_ON_THIS_CPU) throw new DevError("binary-missing", NEEDS_NEWER_NOMAD);
      return null;
    } finally {
      await rm(temporary, { recursive: true, force: true });
    }
  });
}

const LOCK_POLL_INTERVAL_MS = 500;

/**
 * Prevents two processes from fetching or building the same program at once. The lock file names its holder, and is
 * valid while that process runs. If two waiters find a stale lock at the same moment, both proceed. That only costs
 * time, because each works in its own directory and renames the finished result into place. Runs `work` while holding
 * the lock. Its argument `waited` says whether another process held the lock first.
 */
async function withCacheLock<T>(
  lockFile: string,
  { progress, signal }: BinaryRequest,
  work: (waited: boolean) => Promise<T>,
): Promise<T> {
  let waited = false;
  while (!tryLock(lockFile)) {
    const holder = readLockHolder(lockFile);
    if (holder === null || !isStillRunning(holder)) {
      rmSync(lockFile, { force: true });
      continue;
    }
    const step = progress.step(`Waiting for process ${holder.pid}, which is already fetching the same program`);
    while (existsSync(lockFile) && isStillRunning(holder)) await sleep(LOCK_POLL_INTERVAL_MS, undefined, { signal });
    step.done("The other process has ended");
    waited = true;
  }
  try {
    return await work(waited);
  } finally {
    rmSync(lockFile, { force: true });
  }
}

/**
 * Takes the lock if it is free. A hard link appears atomically with its content, so the lock always names its holder.
 */
function tryLock(lockFile: string): boolean {
  const mine = `${lockFile}.${process.pid}`;
  writeFileSync(mine, JSON.stringify(identifyProcess(process.pid)));
  try {
    linkSync(mine, lockFile);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EEXIST") return false;
    throw error;
  } finally {
    rmSync(mine);
  }
}

function readLockHolder(lockFile: string): ProcessIdentity | null {
  try {
    return json.jsonString(processIdentity).read(readFileSync(lockFile, "utf8"));
  } catch {
    return null; // The lock was released in the meantime.
  }
}
