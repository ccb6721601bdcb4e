/** Manages the control groups (cgroup v1 or v2) of the systems and containers that tests start. This requires root. */
import { execFile } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { CGROUP_ROOT, removeCgroup } from "../../src/dev/agents/nomad-leftovers.js";
import { waitFor } from "../../src/dev/agents/readiness.js";

/**
 * Returns why control groups cannot be used, or null if they can. In many containers, even root cannot mount or create
 * them.
 */
export async function whyNoControlGroups(): Promise<string | null> {
  try {
    await promisify(execFile)("unshare", ["--mount", "--pid", "--fork", "mount", "-t", "tmpfs", "run", "/run"]);
    await promisify(execFile)("sh", [
      "-c",
      hierarchies()
        .map((path) => `test -w ${path}`)
        .join(" && "),
    ]);
    return null;
  } catch (error) {
    return `root may not mount, or make control groups: ${(error as Error).message.trim()}`;
  }
}

/** Returns the root directory of each cgroup hierarchy. cgroup v2 has only one. */
export function hierarchies(): string[] {
  if (existsSync(join(CGROUP_ROOT, "cgroup.procs"))) return [CGROUP_ROOT];
  return readdirSync(CGROUP_ROOT)
    .map((name) => join(CGROUP_ROOT, name))
    .filter((path) => existsSync(join(path, "cgroup.procs")));
}

/**
 * Removes the named group and its children from every hierarchy. It retries because the kernel refuses while a process
 * is exiting.
 */
export async function removeGroups(name: string): Promise<void> {
  for (const path of hierarchies().map((hierarchy) => join(hierarchy, name))) {
    await waitFor(
      `end of the control group ${path}`,
      () => {
        if (existsSync(path)) removeCgroup(path);
        return true;
      },
      { timeoutMs: 10_000, everyMs: 50 },
    );
  }
}
