/** The programs `consul` and `nomad` on this machine: what is searched for, and whether a file is it. */
import { execFile } from "node:child_process";
import { accessSync, constants, statSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { promisify } from "node:util";
import type { Progress } from "../progress.js";

export type BinaryName = "consul" | "nomad";

export interface Program {
  name: BinaryName;
  /** Absolute. */
  path: string;
  /** Without the `v`: "1.16.3". */
  version: string;
}

export interface Wanted {
  name: BinaryName;
  /** Version that testbed/NAME/go.mod requires, the last that is open-source. Newer ones are never fetched. */
  pinned: string;
  /** No other version will do. */
  exactly: boolean;
  env: NodeJS.ProcessEnv;
  progress: Progress;
  /** The folder that contains testbed/. */
  root: string;
  signal?: AbortSignal | undefined;
}

/** Runs a program to its end. Rejects if it fails. */
export const execute = promisify(execFile);

/** For messages. */
export const TITLES = { consul: "Consul", nomad: "Nomad" } as const;

/** The program, or why it cannot be used. */
export async function probe(name: BinaryName, path: string): Promise<Program | string> {
  if (!isExecutable(path)) return "it is not an executable file";
  try {
    const { stdout } = await execute(path, ["version"], { timeout: 20_000 });
    const version = new RegExp(`^${TITLES[name]} v(\\S+)`, "m").exec(stdout)?.[1];
    if (version === undefined)
      return `\`version\` does not answer as ${name}: ${stdout.slice(0, 80).trim() || "nothing"}`;
    return { name, path, version };
  } catch (error) {
    return `\`version\` fails: ${(error as Error).message.trim()}`;
  }
}

/** Null if it cannot be used. The reason is then printed. */
export async function usable({ name, progress }: Wanted, path: string): Promise<Program | null> {
  const found = await probe(name, path);
  if (typeof found !== "string") return found;
  progress.note(`Not using ${path}: ${found}`);
  return null;
}

/** `version` as in Program, `than` as "1.14". */
export function isAtLeast(version: string, than: string): boolean {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  const [least = 0, leastMinor = 0] = than.split(".").map(Number);
  return major > least || (major === least && minor >= leastMinor);
}

export function findOnPath(program: string, env: NodeJS.ProcessEnv): string | null {
  for (const folder of (env["PATH"] ?? "").split(delimiter)) {
    if (folder && isExecutable(join(folder, program))) return resolve(folder, program);
  }
  return null;
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
