/**
 * Runs one WebAssembly policy in a worker of its own, so that a module that loops, crashes or takes too much memory
 * cannot block the sidecar. The module is compiled once for each worker. Each batch of candidates gets a new instance,
 * so a module cannot keep data from one batch to the next. After the deadline the worker is terminated, and the next
 * call starts another.
 */
import { createHash } from "node:crypto";
import { Worker } from "node:worker_threads";
import type { WasmCandidate, WasmVerdict } from "./wasm-abi.js";
import { inspectModule, WASM_LIMITS, type WasmProfile } from "./wasm-module.js";
import type { WasmAnswer } from "./wasm-worker.js";

export type WasmFault =
  | "refused" // it is not allowed, and was never compiled
  | "no-start" // it did not compile, lacks an export, or its start function trapped
  | "deadline"
  | "trap" // it crashed: unreachable, out of memory, stack overflow, opa_abort
  | "bad-answer"; // a pointer, a count or a verdict is not valid

export class WasmPolicyError extends Error {
  override readonly name = "WasmPolicyError";
  constructor(
    readonly fault: WasmFault,
    readonly detail: string,
  ) {
    super(`policy module ${fault}: ${detail}`);
  }
}

export interface WasmHostObserver {
  /** Called after each batch, also if it failed. */
  evaluated(elapsedMs: number, fault: WasmFault | undefined): void;
  killed(): void;
}

export interface WasmHostOptions {
  /** For one batch. A worker's first batch includes the compilation. Default: 1,000. */
  deadlineMs?: number;
  observer?: WasmHostObserver;
}

/** For the worker's JavaScript. The module's memory is limited by inspectModule(). */
const WORKER_LIMITS = { maxOldGenerationSizeMb: 64, maxYoungGenerationSizeMb: 16, stackSizeMb: 1 };

export class WasmHost {
  readonly hash: string;
  readonly profile: WasmProfile;
  #worker: Worker | undefined;
  #last: Promise<unknown> = Promise.resolve();

  /** Throws WasmPolicyError `refused`. Starts nothing. */
  constructor(
    private readonly module: Uint8Array,
    private readonly options: WasmHostOptions = {},
  ) {
    const verdict = inspectModule(module);
    if (!verdict.ok) throw new WasmPolicyError("refused", verdict.detail);
    this.profile = verdict.profile;
    this.hash = createHash("sha256").update(module).digest("hex");
  }

  /** One verdict for each candidate, in their order. Rejects with WasmPolicyError. */
  evaluate(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const turn = this.#last.then(() => this.#run(candidates));
    this.#last = turn.catch(() => undefined);
    return turn;
  }

  async close(): Promise<void> {
    const worker = this.#worker;
    this.#worker = undefined;
    await worker?.terminate();
  }

  async #run(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const startedMs = performance.now();
    const ended = (fault?: WasmFault) => this.options.observer?.evaluated(performance.now() - startedMs, fault);
    try {
      const verdicts = await this.#ask(candidates);
      ended();
      return verdicts;
    } catch (error) {
      ended(error instanceof WasmPolicyError ? error.fault : "trap");
      throw error;
    }
  }

  #ask(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const { deadlineMs = 1_000, observer } = this.options;
    const worker = (this.#worker ??= this.#start());
    worker.ref();
    return new Promise((resolve, reject) => {
      const settle = (): void => {
        clearTimeout(timer);
        worker.off("message", onMessage).off("error", onError).off("exit", onExit);
        worker.unref();
      };
      const lose = (fault: WasmFault, detail: string): void => {
        settle();
        this.#worker = undefined; // after a fault, the next call starts a new one
        worker.on("error", () => {}); // later errors of this worker do not matter
        void worker.terminate();
        reject(new WasmPolicyError(fault, detail));
      };
      const onError = (error: Error): void => lose("trap", error.message);
      const onExit = (code: number): void => lose("trap", `its worker ended with code ${code}`);
      const onMessage = (answer: WasmAnswer): void => {
        if (!answer.ok) return lose(answer.fault, answer.detail);
        settle();
        resolve(answer.verdicts);
      };
      const timer = setTimeout(() => {
        observer?.killed();
        lose("deadline", `no answer within ${deadlineMs} ms`);
      }, deadlineMs);
      worker.once("message", onMessage).once("error", onError).once("exit", onExit);
      worker.postMessage(candidates);
    });
  }

  #start(): Worker {
    return new Worker(new URL("./wasm-worker.js", import.meta.url), {
      workerData: { module: this.module, profile: this.profile, memoryPages: WASM_LIMITS.memoryPages },
      resourceLimits: WORKER_LIMITS,
      env: {},
      execArgv: [],
      stdin: false,
    });
  }
}
