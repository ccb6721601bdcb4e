/** Describes the `consul` and `nomad` programs, and checks whether a file is a working one. */
import { execFile, type ExecFileException } from "node:child_process";
import { delimiter, join, resolve } from "node:path";
import { promisify } from "node:util";
import type { Progress } from "../progress.js";
import { isExecutable } from "../../base/node/read-file.js";

export type BinaryName = "consul" | "nomad";

export interface Program {
  name: BinaryName;
  /** The absolute path of the executable. */
  path: string;
  /** The version without the leading `v`, such as "1.16.3". */
  version: string;
}

export interface BinaryRequest {
  name: BinaryName;
  /** The version that testbed/NAME/go.mod requires, which is the last open-source one. Newer ones are never fetched. */
  pinned: string;
  /** Whether only the pinned version may be fetched or taken from the cache. */
  exactly: boolean;
  env: NodeJS.ProcessEnv;
  progress: Progress;
  /** The directory that contains testbed/. */
  root: string;
  signal?: AbortSignal | undefined;
}

/** Runs a program to completion, and rejects if it fails. */
export const execute = promisify(execFile);

export const DISPLAY_NAMES = { consul: "Consul", nomad: "Nomad" } as const;

/** Before 2.0, Nomad reads Apple's processors with a version of go-m1cpu that crashes on the M5 (hashicorp/nomad#27684). */
export const CRASHES_ON_THIS_CPU = "it crashes on this processor, which needs Nomad 2.0 or newer";

const VERSION_TIMEOUT_MS = 60_000;

/** Asks the file for its version. Returns the program, or a string that says why it cannot be used. */
export async function inspectProgram(
  name: BinaryName,
  path: string,
  timeoutMs = VERSION_TIMEOUT_MS,
): Promise<Program | string> {
  if (!isExecutable(path)) return "it is not an executable file";
  try {
    const { stdout } = await execute(path, ["version"], { timeout: timeoutMs });
    const version = new RegExp(`^${DISPLAY_NAMES[name]} v(\\S+)`, "m").exec(stdout)?.[1];
    if (version === undefined)
      return `its \`version\` output is not that of ${name}: ${stdout.slice(0, 80).trim() || "nothing"}`;
    return { name, path, version };
  } catch (error) {
    const { message, killed } = error as ExecFileException;
    if (killed === true) return `\`version\` took over ${timeoutMs / 1000} s, so this machine may be overloaded`;
    return message.includes("go-m1cpu") ? CRASHES_ON_THIS_CPU : `\`version\` fails: ${message.trim()}`;
  }
}

/** Returns the program at this path. If it cannot be used, it prints the reason and returns null. */
export async function usableProgram({ name, progress }: BinaryRequest, path: string): Promise<Program | null> {
  const found = await inspectProgram(name, path);
  if (typeof found !== "string") return found;
  progress.note(`Not using ${path}: ${found}`);
  return null;
}

export function findOnPath(program: string, env: NodeJS.ProcessEnv): string | null {
  for (const folder of (env["PATH"] ?? "").split(delimiter)) {
    if (folder && isExecutable(join(folder, program))) return resolve(folder, program);
  }
  return null;
}
