/**
 * Gets the price from the operator's script, which runs every minute and prints dollars per GB. If the script fails,
 * the last price stays valid for an hour, and after that the price is unknown.
 */
import type { Clock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { parsePrice, type PriceSource } from "./price.js";
import { measured, type Reading, unmeasured } from "./reading.js";
import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";

const RUN_INTERVAL_MS = 60_000;
const RUN_TIMEOUT_MS = 10_000;
export const MAX_PRICE_AGE_MS = 3_600_000;

export interface PriceScriptDeps {
  path: string;
  /** The script runs with these environment variables. */
  env: Readonly<Record<string, string | undefined>>;
  clock: Pick<Clock, "monoMs" | "sleep">;
  /** Receives the result of each run of the script. */
  health: Pick<HealthLog, "up" | "down">;
  onFailure: () => void;
  /** Tests replace `runProgram` here. The function rejects with ProgramError. */
  run?: (options: ProgramOptions) => Promise<string>;
}

export class PriceScript implements PriceSource {
  #lastPrice: { microUsdPerGb: number; atMs: number } | undefined;

  constructor(private readonly deps: PriceScriptDeps) {}

  /** Runs the script every minute until the signal aborts, and then kills a running one. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, health, onFailure } = this.deps;
    const update = async () => (this.#lastPrice = { microUsdPerGb: await this.#runOnce(signal), atMs: clock.monoMs() });
    const ended = (error: unknown) => {
      if (error === undefined) return health.up();
      onFailure();
      health.down(error);
    };
    return every(clock, RUN_INTERVAL_MS, update, { onResult: ended })(signal);
  }

  /** Returns the last price without running the script. */
  read(): Reading<number> {
    if (this.#lastPrice === undefined) return unmeasured("price-script-no-value");
    const ageMs = this.deps.clock.monoMs() - this.#lastPrice.atMs;
    if (ageMs > MAX_PRICE_AGE_MS)
      return unmeasured("price-script-stale", `last good ${Math.round(ageMs / 1_000)} s ago`);
    return measured(this.#lastPrice.microUsdPerGb);
  }

  async #runOnce(signal: AbortSignal): Promise<number> {
    const { path, env, run = runProgram } = this.deps;
    const output = await run({ path, env, deadlineMs: RUN_TIMEOUT_MS, signal });
    try {
      return parsePrice("stdout", output, { isComputed: true });
    } catch (error) {
      throw new ProgramError("no-price", (error as Error).message);
    }
  }
}

export type ProgramErrorCode =
  | "not-started"
  | "deadline"
  | "too-much-output"
  | "exit"
  | "killed"
  | "aborted"
  | "no-price";

export class ProgramError extends Error {
  constructor(
    readonly code: ProgramErrorCode,
    message: string,
  ) {
    super(message);
    this.name = "ProgramError";
  }
}

export interface ProgramOptions {
  path: string;
  env: Readonly<Record<string, string | undefined>>;
  deadlineMs: number;
  signal: AbortSignal;
}

const MAX_OUTPUT_BYTES = 1_024;
/** An error message quotes at most this many characters of stderr. */
const MAX_STDERR_CHARS = 300;

/**
 * Runs a program without shell, input or arguments, and returns its stdout. Rejects with ProgramError, also for a
 * nonzero exit code.
 *
 * Its process group is killed at the deadline, if it prints too much, or if the signal aborts. Processes that it leaves
 * behind after a normal exit are not killed.
 */
export async function runProgram({ path, env, deadlineMs, signal }: ProgramOptions): Promise<string> {
  if (signal.aborted) throw new ProgramError("aborted", "stopped");
  // Without the `./`, spawn() would look for a bare name only in PATH.
  const child = spawn(!path.includes("/") && existsSync(path) ? `./${path}` : path, [], {
    env: { ...env },
    detached: process.platform !== "win32",
    stdio: ["ignore", "pipe", "pipe"],
  });
  let output = "";
  let stderr = "";
  let failure: ProgramError | undefined;
  const end = (code: ProgramErrorCode, message: string): void => {
    failure ??= new ProgramError(code, message);
    killGroup(child);
  };
  child.stdout?.setEncoding("utf8").on("data", (text: string) => {
    output += text;
    if (Buffer.byteLength(output) > MAX_OUTPUT_BYTES)
      end("too-much-output", `printed more than ${MAX_OUTPUT_BYTES} bytes`);
  });
  child.stderr?.setEncoding("utf8").on("data", (text: string) => {
    stderr = (stderr + text).slice(0, MAX_STDERR_CHARS);
  });
  const onAbort = (): void => end("aborted", "stopped");
  signal.addEventListener("abort", onAbort, { once: true });
  const deadline = setTimeout(() => end("deadline", `did not end within ${deadlineMs / 1_000} s`), deadlineMs);
  try {
    // The `close` event comes after the program has exited and its output streams have closed.
    const [code, by] = await new Promise<[number | null, NodeJS.Signals | null]>((resolve, reject) => {
      child.once("error", (error: NodeJS.ErrnoException) => {
        const hint = error.code === "ENOENT" ? notFoundHint(path) : "";
        reject(new ProgramError("not-started", `cannot run ${path}: ${error.message}${hint}`));
      });
      child.once("close", (...ended) => resolve(ended));
    });
    if (failure !== undefined) throw failure;
    const detail = stderr.trim() === "" ? "" : `: ${stderr.trim()}`;
    if (by !== null) throw new ProgramError("killed", `was ended by ${by}${detail}`);
    if (code !== 0) throw new ProgramError("exit", `exited with ${code}${detail}`);
    return output;
  } finally {
    clearTimeout(deadline);
    signal.removeEventListener("abort", onAbort);
  }
}

/** Explains an ENOENT that is caused by a missing interpreter, or by arguments in the path. */
function notFoundHint(path: string): string {
  const [program = ""] = path.split(" ");
  if (existsSync(path)) return ". The file exists, but not the program that its first line names";
  return program !== path && existsSync(program) ? ". Arguments are not possible: write a script that has them" : "";
}

/** Kills the process group and closes the pipes, which a descendant in another group could keep open forever. */
function killGroup(child: ChildProcess): void {
  const { pid, exitCode, signalCode } = child;
  // After the exit, the PID may belong to another process.
  if (pid !== undefined && exitCode === null && signalCode === null) {
    try {
      if (process.platform === "win32") child.kill("SIGKILL");
      else process.kill(-pid, "SIGKILL");
    } catch {
      // The process has just exited.
    }
  }
  child.stdout?.destroy();
  child.stderr?.destroy();
}
