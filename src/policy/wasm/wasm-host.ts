/**
 * Runs one WebAssembly policy in its own worker thread, so that a module that loops, crashes or takes too much memory
 * cannot block the sidecar. Each worker compiles the module once. Each batch of candidates gets a new instance, so a
 * module cannot keep data between batches. A worker that misses the deadline is terminated, and the next call starts
 * another.
 */
import { createHash } from "node:crypto";
import { Worker } from "node:worker_threads";
import type { WasmCandidate, WasmVerdict, WasmWorkerResponse, WasmFault } from "./wasm-abi.js";
import { inspectModule, type WasmProfile } from "./wasm-module.js";

export type { WasmFault };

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
  /** The host calls this after each batch, even a failed one. */
  evaluated(elapsedMs: number, fault: WasmFault | undefined): void;
  killed(): void;
}

export interface WasmHostOptions {
  /** The timeout for each batch, by default 1,000 ms. A worker's first batch includes the compilation. */
  deadlineMs?: number;
  observer?: WasmHostObserver;
}

/** These limits apply only to the worker's JavaScript. inspectModule() limits the module's own memory. */
const WORKER_LIMITS = { maxOldGenerationSizeMb: 64, maxYoungGenerationSizeMb: 16, stackSizeMb: 1 };

export class WasmHost {
  readonly hash: string;
  readonly profile: WasmProfile;
  #worker: Worker | undefined;
  #queueTail: Promise<unknown> = Promise.resolve();

  /** Checks the module without starting a worker, and throws WasmPolicyError `refused` if it is not allowed. */
  constructor(
    private readonly module: Uint8Array,
    private readonly options: WasmHostOptions = {},
  ) {
    const verdict = inspectModule(module);
    if (!verdict.ok) throw new WasmPolicyError("refused", verdict.detail);
    this.profile = verdict.profile;
    this.hash = createHash("sha256").update(module).digest("hex");
  }

  /** Returns one verdict per candidate, in order. Concurrent calls run one at a time. Rejects with WasmPolicyError. */
  evaluate(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const result = this.#queueTail.then(() => this.#evaluateBatch(candidates));
    this.#queueTail = result.catch(() => undefined);
    return result;
  }

  async close(): Promise<void> {
    const worker = this.#worker;
    this.#worker = undefined;
    await worker?.terminate();
  }

  async #evaluateBatch(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const startedMs = performance.now();
    const ended = (fault?: WasmFault) => this.options.observer?.evaluated(performance.now() - startedMs, fault);
    try {
      const verdicts = await this.#sendToWorker(candidates);
      ended();
      return verdicts;
    } catch (error) {
      ended(error instanceof WasmPolicyError ? error.fault : "trap");
      throw error;
    }
  }

  #sendToWorker(candidates: readonly WasmCandidate[]): Promise<WasmVerdict[]> {
    const { deadlineMs = 1_000, observer } = this.options;
    const isStarted = this.#worker !== undefined;
    const worker = (this.#worker ??= this.#startWorker());
    worker.ref();
    return new Promise((resolve, reject) => {
      let timer: NodeJS.Timeout | undefined;
      const settle = (): void => {
        clearTimeout(timer);
        worker.off("message", onMessage).off("error", onError).off("exit", onExit);
        worker.unref();
      };
      const discardWorker = (fault: WasmFault, detail: string): void => {
        settle();
        this.#worker = undefined; // The next call starts a new worker.
        worker.on("error", () => {}); // Later errors of the discarded worker are ignored.
        void worker.terminate();
        reject(new WasmPolicyError(fault, detail));
      };
      const onError = (error: Error): void => discardWorker("trap", error.message);
      const onExit = (code: number): void => discardWorker("trap", `its worker ended with code ${code}`);
      const startDeadline = (): void => {
        timer = setTimeout(() => {
          observer?.killed();
          discardWorker("deadline", `no answer within ${deadlineMs} ms`);
        }, deadlineMs);
      };
      const onMessage = (answer: WasmWorkerResponse | "started"): void => {
        if (answer === "started") return startDeadline();
        if (!answer.ok) return discardWorker(answer.fault, answer.detail);
        settle();
        resolve(answer.verdicts);
      };
      // A busy host takes long to start a thread, which is not the module's fault.
      if (isStarted) startDeadline();
      worker.on("message", onMessage).once("error", onError).once("exit", onExit);
      worker.postMessage(candidates);
    });
  }

  #startWorker(): Worker {
    return new Worker(new URL("./wasm-worker.js", import.meta.url), {
      workerData: { module: this.module, profile: this.profile },
      resourceLimits: WORKER_LIMITS,
      env: {},
      execArgv: [],
      stdin: false,
    });
  }
}
