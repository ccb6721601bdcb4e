/** Caches fetched and built programs as ~/.cache/hypercore-ibrl/bin/NAME-VERSION. */
import { existsSync, readdirSync } from "node:fs";
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { homedir } from "node:os";
import { isAbsolute, join } from "node:path";
import { reasonOf } from "../dev-error.js";
import type { ProgressStep } from "../progress.js";
import { withCacheLock } from "./cache-lock.js";
import { type Program, inspectProgram, DISPLAY_NAMES, usableProgram, type BinaryRequest } from "./program.js";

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
 * rejects only if the signal aborts. `estimate` tells the user how long or large the work is.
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
      return null;
    } finally {
      await rm(temporary, { recursive: true, force: true });
    }
  });
}
