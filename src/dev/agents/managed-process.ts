/**
 * Runs a child process with a log file, and can restart it. The child has its own process group, so Ctrl-C in a
 * terminal reaches only the parent, which then shuts it down cleanly.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";
import { DevError } from "../dev-error.js";
import type { RunFolder } from "../run-folder.js";

export interface ProcessSpec {
  name: string;
  command: string;
  args: readonly string[];
  env: NodeJS.ProcessEnv;
  cwd: string;
  /** The file to which stdout and stderr are appended, across restarts. */
  logFile: string;
  run: RunFolder;
}

export interface ProcessExit {
  code: number | null;
  signal: NodeJS.Signals | null;
}

const STOP_GRACE_MS = 10_000;

export class ManagedProcess {
  #child: ChildProcess | null = null;
  #exit: Promise<ProcessExit> | null = null;
  readonly #spec: ProcessSpec;

  constructor(spec: ProcessSpec) {
    this.#spec = spec;
  }

  /** The name used in messages, such as "consul node-1". */
  get name(): string {
    return this.#spec.name;
  }

  get logFile(): string {
    return this.#spec.logFile;
  }

  get pid(): number | undefined {
    return this.running ? this.#child?.pid : undefined;
  }

  get running(): boolean {
    return this.#child !== null && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** Resolves with the exit status of the current or last run. It rejects only if the process was never started. */
  get exited(): Promise<ProcessExit> {
    return this.#exit ?? Promise.reject(new Error(`${this.name} was not started`));
  }

  /** Resolves when the process has spawned. Rejects with `process-exited` if it cannot be executed. */
  async start(): Promise<void> {
    if (this.running) throw new Error(`${this.#spec.name} runs already`);
    const { name, command, args, env, cwd, logFile, run } = this.#spec;
    const log = openSync(logFile, "a", 0o600);
    const child = spawn(command, args, {
      cwd,
      env: { ...env, ...run.environment },
      detached: true,
      stdio: ["ignore", log, log],
    });
    closeSync(log);
    if (child.pid !== undefined) run.record(child.pid);
    this.#child = child;
    this.#exit = new Promise((resolve) => {
      child.once("exit", (code, signal) => resolve({ code, signal }));
      child.once("error", () => resolve({ code: null, signal: null }));
    });
    await once(child, "spawn").catch((error: Error) => {
      this.#child = null;
      throw new DevError("process-exited", `${name} could not be started: ${error.message}`);
    });
  }

  /** Signals only the process itself and not its children, as a crash or an operator would. */
  kill(signal: NodeJS.Signals = "SIGKILL"): void {
    if (this.running) this.#child?.kill(signal);
  }

  /** Suspends the process with SIGSTOP. */
  pause(): void {
    this.kill("SIGSTOP");
  }

  /** Continues a suspended process with SIGCONT. */
  resume(): void {
    this.kill("SIGCONT");
  }

  /**
   * Sends SIGTERM, and SIGKILL after the grace period. Resolves with the exit status, or null if the process was never
   * started.
   */
  async stop(graceMs: number = STOP_GRACE_MS): Promise<ProcessExit | null> {
    if (this.running) {
      this.kill("SIGTERM");
      this.resume(); // A suspended process would not handle SIGTERM.
      const timer = setTimeout(() => this.kill("SIGKILL"), graceMs);
      await this.exited;
      clearTimeout(timer);
    }
    return this.#exit;
  }

  /** Returns the last lines of the process's log. */
  tail(lines = 15): string {
    if (!existsSync(this.logFile)) return "";
    return readFileSync(this.logFile, "utf8").trimEnd().split("\n").slice(-lines).join("\n");
  }
}
