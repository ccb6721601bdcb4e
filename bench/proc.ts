/**
 * Reads a process's CPU time and memory from /proc; see proc(5). The functions throw if the process does not exist. A
 * megabyte is 10^6 bytes.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";

/** Returns the unit of the times in /proc/PID/stat, which is 100 on almost all systems. */
export function clockTicksPerSecond(): number {
  return Number(execFileSync("getconf", ["CLK_TCK"], { encoding: "utf8" }));
}

/** Returns the user and system time that all threads of the process have used so far. */
export function cpuTicks(pid: number): number {
  return statField(pid, 14) + statField(pid, 15);
}

/** Returns the part of `cpuTicks` that the main thread has not used. */
export function backgroundCpuTicks(pid: number): number {
  const main = `${String(pid)}/task/${String(pid)}`;
  return cpuTicks(pid) - statField(main, 14) - statField(main, 15);
}

/** Returns the user and system time of the process's children that have ended. */
export function childCpuTicks(pid: number): number {
  return statField(pid, 16) + statField(pid, 17);
}

/** The fields have their numbers in proc(5). Field 2 may hold spaces and brackets, so this counts from its end. */
function statField(pid: number | string, field: number): number {
  const stat = readFileSync(`/proc/${String(pid)}/stat`, "utf8");
  return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[field - 3]);
}

export function memory(pid: number): { rssMb: number; pssMb: number | undefined } {
  const rssMb = megabytes(readFileSync(`/proc/${String(pid)}/status`, "utf8"), "VmRSS");
  if (rssMb === undefined) throw new Error(`process ${String(pid)} has no memory: it has ended`);
  return { rssMb, pssMb: megabytes(readIfThere(`/proc/${String(pid)}/smaps_rollup`), "Pss") };
}

/** Returns the anonymous memory. Unlike the RSS, it does not fall when the kernel reclaims pages of the program's file. */
export function privateMb(pid: number): number {
  return megabytes(readFileSync(`/proc/${String(pid)}/status`, "utf8"), "RssAnon") ?? Number.NaN;
}

/** Returns the resident part of malloc's main arena, including its free blocks. */
export function mallocHeapMb(pid: number): number {
  const [, ...mappings] = readFileSync(`/proc/${String(pid)}/smaps`, "utf8").split("[heap]");
  return mappings.reduce((sum, fields) => sum + (megabytes(fields, "Rss") ?? 0), 0);
}

/** Parses one field. The kernel's "kB" means 1024 bytes. */
function megabytes(text: string, name: string): number | undefined {
  const found = new RegExp(`^${name}:\\s+(\\d+) kB`, "m").exec(text)?.[1];
  return found === undefined ? undefined : (Number(found) * 1_024) / 1e6;
}

function readIfThere(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return ""; // The kernel is too old, or the process belongs to another user.
  }
}
