/**
 * Identifies a process by PID and start time, because PIDs are reused. It reads /proc on Linux and uses ps on other
 * systems. Zombies count as ended.
 */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import * as json from "../../base/json/json-fields.js";

export type ProcessIdentity = ReturnType<typeof processIdentity.read>;
export const processIdentity = json.object({
  pid: json.count,
  /** An opaque start time that is only compared for equality: boot ID and ticks on Linux, a date elsewhere. */
  startedAt: json.string,
  /** The command line at the time of the lookup. It can be empty for a process that has only just started. */
  command: json.stringOrEmpty,
});

const onLinux = process.platform === "linux";

/** Returns null if no process with this PID runs. */
export function identifyProcess(pid: number): ProcessIdentity | null {
  try {
    return onLinux ? identifyByProc(pid) : identifyByPs(pid);
  } catch {
    return null;
  }
}

export function isStillRunning(recorded: ProcessIdentity): boolean {
  return identifyProcess(recorded.pid)?.startedAt === recorded.startedAt;
}

/**
 * Returns the PIDs of this user's processes with `variable=value` in their environment. It finds none except on Linux.
 */
export function pidsWithVariable(variable: string, value: string): number[] {
  return pidsMatchingProcFile("environ", (environment) => environment.split("\0").includes(`${variable}=${value}`));
}

/** Returns the PIDs of processes in a cgroup whose path contains one of these names. It finds none except on Linux. */
export function pidsInCgroups(names: readonly string[]): number[] {
  return names.length === 0
    ? []
    : pidsMatchingProcFile("cgroup", (groups) => names.some((name) => groups.includes(name)));
}

/** Returns the PIDs of the other processes whose file `/proc/PID/<file>` passes the test. */
function pidsMatchingProcFile(file: string, matches: (content: string) => boolean): number[] {
  return (onLinux ? readdirSync("/proc") : [])
    .filter((entry) => /^\d+$/.test(entry))
    .map(Number)
    .filter(
      (pid) => pid !== process.pid && matches(readOrEmpty(`/proc/${pid}/${file}`)) && identifyProcess(pid) !== null,
    );
}

/**
 * Returns the PIDs of all descendants of these processes. Without /proc, this is the only way to find Nomad's tasks.
 */
export function descendantsOf(pids: readonly number[]): number[] {
  const lines = execFileSync("ps", ["-axo", "pid=,ppid="], { encoding: "utf8" }).trim().split("\n");
  const pairs = lines.map((line) => line.trim().split(/\s+/).map(Number));
  const found = [...pids];
  // The loop also visits the entries that it appends.
  for (const parent of found) found.push(...pairs.flatMap(([pid = 0, ppid]) => (ppid === parent ? pid : [])));
  return found.slice(pids.length);
}

/** Sends a signal, and ignores a process that has already ended. */
export function signalIfAlive(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

function identifyByProc(pid: number): ProcessIdentity | null {
  const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
  // The command in field 2 may contain spaces and parentheses (proc(5)), so fields are counted from the last
  // parenthesis.
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  const [state, ticksSinceBoot] = [fields[0], fields[19]];
  if (state === undefined || ticksSinceBoot === undefined || state === "Z" || state === "X") return null;
  const boot = readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim();
  const command = readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ").trim();
  return { pid, startedAt: `${boot}/${ticksSinceBoot}`, command };
}

function identifyByPs(pid: number): ProcessIdentity | null {
  const ps = (column: string): string =>
    execFileSync("ps", ["-o", `${column}=`, "-p", String(pid)], {
      encoding: "utf8",
      stdio: ["ignore", "pipe", "ignore"],
    }).trim();
  if (ps("stat").startsWith("Z")) return null;
  return { pid, startedAt: ps("lstart"), command: ps("command") };
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return ""; // The process belongs to another user, or has ended.
  }
}
