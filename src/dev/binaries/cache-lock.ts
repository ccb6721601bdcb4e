/**
 * Prevents two processes from fetching or building the same program at once. The lock file names its holder, and is
 * valid while that process runs. If two waiters find a stale lock at the same moment, both proceed. That only costs
 * time, because each works in its own directory and renames the finished result into place.
 */
import { existsSync, linkSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { identifyProcess, isStillRunning, type ProcessIdentity } from "../agents/process-identity.js";
import type { BinaryRequest } from "./program.js";

const LOCK_POLL_INTERVAL_MS = 500;

/** Runs `work` while holding the lock. Its argument `waited` says whether another process held the lock first. */
export async function withCacheLock<T>(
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
    const step = progress.step(`Waiting for process ${holder.pid}, which gets the same program`);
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
    return JSON.parse(readFileSync(lockFile, "utf8")) as ProcessIdentity | null;
  } catch {
    return null; // The lock was released in the meantime.
  }
}
