/**
 * A price from the operator's program. It runs every minute and prints dollars per GB. If it fails, the last price
 * stays valid for an hour. Then the price is unknown.
 *
 *   run ──price──▶ good ──60 s──▶ run            read(): the value while it is younger than an hour
 *    └──failure──▶ counted, logged once ──60 s──▶ run
 */
import type { Clock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { priceOf, type PriceSource } from "./price.js";
import { measured, type Reading, unmeasured } from "./reading.js";
import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";

const PERIOD_MS = 60_000;
const DEADLINE_MS = 10_000;
export const LONGEST_PRICE_AGE_MS = 3_600_000;

/** Results of the runs. HealthLog logs each change of state once. */
export interface ScriptHealth {
  up(): void;
  down(error: unknown): void;
}

export interface PriceScriptDeps {
  path: string;
  /** Of the program. */
  env: Readonly<Record<string, string | undefined>>;
  clock: Pick<Clock, "monoMs" | "sleep">;
  health: ScriptHealth;
  onFailure: () => void;
  /** Rejects with ProgramError. */
  run?: (options: ProgramOptions) => Promise<string>;
}

export class PriceScript implements PriceSource {
  #good: { microUsdPerGb: number; atMs: number } | undefined;

  constructor(private readonly deps: PriceScriptDeps) {}

  /** Runs until the signal aborts, and ends the program. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, health, onFailure } = this.deps;
    const ask = async () => (this.#good = { microUsdPerGb: await this.#ask(signal), atMs: clock.monoMs() });
    const ended = (error: unknown) => {
      if (error === undefined) return health.up();
      onFailure();
      health.down(error);
    };
    return every(clock, PERIOD_MS, ask, { onResult: ended })(signal);
  }

  /** The last result. Does not run the program. */
  read(): Reading<number> {
    if (this.#good === undefined) return unmeasured("price-script-no-value");
    const ageMs = this.deps.clock.monoMs() - this.#good.atMs;
    if (ageMs > LONGEST_PRICE_AGE_MS)
      return unmeasured("price-script-stale", `last good ${Math.round(ageMs / 1_000)} s ago`);
    return measured(this.#good.microUsdPerGb);
  }

  async #ask(signal: AbortSignal): Promise<number> {
    const { path, env, run = runProgram } = this.deps;
    const output = await run({ path, env, deadlineMs: DEADLINE_MS, signal });
    try {
      return priceOf("stdout", output, { isComputed: true });
    } catch (error) {
      throw new ProgramError("no-price", (error as Error).message);
    }
  }
}

/**
 * Runs a program once and returns its output. No shell, input or arguments. It has its own process group, which is
 * killed at the deadline, if it prints too much, and if the signal aborts. Processes that it leaves running after a
 * normal end are not killed.
 */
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
/** How much of stderr to log. */
const MAX_COMPLAINT = 300;

/** Returns stdout. Rejects with ProgramError, also if the exit code is not 0. The program has ended then. */
export async function runProgram({ path, env, deadlineMs, signal }: ProgramOptions): Promise<string> {
  if (signal.aborted) throw new ProgramError("aborted", "stopped");
  // Without a slash, a name would be looked for in PATH only.
  const child = spawn(!path.includes("/") && existsSync(path) ? `./${path}` : path, [], {
    env: { ...env },
    detached: process.platform !== "win32",
    stdio: ["ignore", "pipe", "pipe"],
  });
  let [output, complaint] = ["", ""];
  let verdict: ProgramError | undefined;
  const end = (code: ProgramErrorCode, message: string): void => {
    verdict ??= new ProgramError(code, message);
    killGroup(child);
  };
  child.stdout?.setEncoding("utf8").on("data", (text: string) => {
    output += text;
    if (Buffer.byteLength(output) > MAX_OUTPUT_BYTES)
      end("too-much-output", `printed more than ${MAX_OUTPUT_BYTES} bytes`);
  });
  child.stderr?.setEncoding("utf8").on("data", (text: string) => {
    complaint = (complaint + text).slice(0, MAX_COMPLAINT);
  });
  const onAbort = (): void => end("aborted", "stopped");
  signal.addEventListener("abort", onAbort, { once: true });
  const deadline = setTimeout(() => end("deadline", `did not end within ${deadlineMs / 1_000} s`), deadlineMs);
  try {
    // `close` comes when the program has ended and its output was read or closed.
    const [code, by] = await new Promise<[number | null, NodeJS.Signals | null]>((resolve, reject) => {
      child.once("error", (error: NodeJS.ErrnoException) => {
        const hint = error.code === "ENOENT" ? hintFor(path) : "";
        reject(new ProgramError("not-started", `cannot run ${path}: ${error.message}${hint}`));
      });
      child.once("close", (...ended) => resolve(ended));
    });
    if (verdict !== undefined) throw verdict;
    const said = complaint.trim() === "" ? "" : `: ${complaint.trim()}`;
    if (by !== null) throw new ProgramError("killed", `was ended by ${by}${said}`);
    if (code !== 0) throw new ProgramError("exit", `exited with ${code}${said}`);
    return output;
  } finally {
    clearTimeout(deadline);
    signal.removeEventListener("abort", onAbort);
  }
}

/** The system says of all of these only that there is no such file. */
function hintFor(path: string): string {
  const [program = ""] = path.split(" ");
  if (existsSync(path)) return ". The file exists, but not the program that its first line names";
  return program !== path && existsSync(program) ? ". Arguments are not possible: write a script that has them" : "";
}

/** Also closes its output, which a child process in another group could keep open for ever. */
function killGroup(child: ChildProcess): void {
  const { pid, exitCode, signalCode } = child;
  // After its end, another process can have its number.
  if (pid !== undefined && exitCode === null && signalCode === null) {
    try {
      if (process.platform === "win32") child.kill("SIGKILL");
      else process.kill(-pid, "SIGKILL");
    } catch {
      // it has just ended
    }
  }
  child.stdout?.destroy();
  child.stderr?.destroy();
}
