/**
 * Removes what a killed Nomad client that ran as root leaves in the Linux kernel: the tmpfs mounts and cgroups of
 * tasks, and the network namespaces of allocations.
 */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, rmdirSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { pidsInCgroups } from "./process-identity.js";

export const CGROUP_ROOT = "/sys/fs/cgroup";
/** The directory that has the network namespaces of bridge-mode allocations, named by allocation ID. */
const NETNS_DIRECTORY = "/run/netns";
/** Since Nomad 1.7, all clients of a machine put their tasks here. These groups stay, because an idle client needs them. */
const SHARED_CGROUPS = ["nomad.slice/share.slice", "nomad.slice/reserve.slice", "cpuset/nomad/reserve"];
const EXIT_TIMEOUT_MS = 10_000;

/** Call this after the processes have ended, and before the directory with the clients' data is deleted. */
export function removeNomadLeftovers(folder: string, cgroupRoot = CGROUP_ROOT, netnsRoot = NETNS_DIRECTORY): void {
  if (process.platform !== "linux") return;
  for (const mount of mountsUnder(folder)) execFileSync("umount", ["-l", mount], { stdio: "ignore" });
  const allocations = allocationsUnder(folder);
  for (const id of listDirectoryOrEmpty(netnsRoot).filter((name) => allocations.includes(name))) {
    const file = join(netnsRoot, id);
    // A client with a mount namespace of its own leaves only an empty file.
    if (mountsUnder(netnsRoot).includes(file)) execFileSync("umount", ["-l", file], { stdio: "ignore" });
    rmSync(file, { force: true });
  }
  const removeCgroups = (parent: string, prefixes: readonly string[]): void => {
    for (const entry of listDirectoryOrEmpty(parent))
      if (prefixes.some((prefix) => entry.startsWith(prefix))) removeCgroup(join(parent, entry));
  };
  const hierarchies = listDirectoryOrEmpty(cgroupRoot).map((controller) => join(cgroupRoot, controller));
  // These parent cgroups are named after the local cluster's directory. Nomad creates one under cgroup v2 (see
  // nomad-agent.ts), and a test's containers create one in each cgroup v1 hierarchy too.
  for (const path of [cgroupRoot, ...hierarchies]) removeCgroups(path, [`${basename(folder)}-`]);
  // Under cgroup v1, Nomad always puts its tasks below a group named `nomad` in each controller.
  for (const path of hierarchies) removeCgroups(join(path, "nomad"), allocations);
  for (const path of SHARED_CGROUPS) removeCgroups(join(cgroupRoot, path), allocations);
}

/** Whether a task of any Nomad client runs below the cgroups whose CPU sets a root client rewrites since Nomad 1.7. */
export function areSharedCgroupsInUse(): boolean {
  return pidsInCgroups([":/nomad.slice/", ":cpuset:/nomad/"]).length > 0;
}

/**
 * Returns the PIDs of the tasks of all Nomad clients whose data is below the directory of a run or a node. They are
 * found by cgroup, because exec tasks do not inherit the environment and can outlive their executor.
 */
export function taskPids(folder: string): number[] {
  return pidsInCgroups([...allocationsUnder(folder), ...allocationsOfNode(folder)]);
}

/** Returns the `cgroup_parent` for a node's Nomad agent, which is unique to this run. */
export function cgroupParent(runFolder: string, nodeName: string): string {
  return `${basename(runFolder)}-${nodeName}.slice`;
}

/** Returns the mount points below a directory, innermost first. /proc writes a space in a path as \040 (proc(5)). */
function mountsUnder(folder: string): string[] {
  return readFileSync("/proc/self/mounts", "utf8")
    .split("\n")
    .map((line) => (line.split(" ")[1] ?? "").replaceAll("\\040", " "))
    .filter((path) => path.startsWith(`${folder}/`))
    .sort((a, b) => b.length - a.length);
}

/** Returns the allocation IDs of a run, which are the directory names in NODE/nomad/data/alloc. */
function allocationsUnder(folder: string): string[] {
  return listDirectoryOrEmpty(folder).flatMap((node) => allocationsOfNode(join(folder, node)));
}

function allocationsOfNode(folder: string): string[] {
  return listDirectoryOrEmpty(join(folder, "nomad", "data", "alloc"));
}

/** Returns an empty list if the path is not a readable directory. */
export function listDirectoryOrEmpty(folder: string): string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}

/** Removes a cgroup, children first. It throws if a process stays in it. */
export function removeCgroup(group: string): void {
  for (const entry of readdirSync(group, { withFileTypes: true })) {
    if (entry.isDirectory()) removeCgroup(join(group, entry.name));
  }
  // A killed process no longer shows its cgroup in /proc, while its other threads can still be ending there.
  for (const deadlineMs = performance.now() + EXIT_TIMEOUT_MS; ; sleepSync(50)) {
    try {
      return rmdirSync(group);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EBUSY" || performance.now() > deadlineMs) throw error;
    }
  }
}

/** The clean-up also runs at the exit of the process, where nothing can be awaited. */
function sleepSync(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
