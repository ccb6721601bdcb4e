/** Models a controller's process, which can be paused or killed between any two of its calls. */
import { setMaxListeners } from "node:events";
import { AgentError } from "../../../src/agents/agent-error.js";
import type { HttpCall, HttpClient } from "../../../src/agents/http.js";
import type { Clock } from "../../../src/runtime/clock.js";
import type { World } from "./world.js";

const HEADERS = { "x-nomad-index": "1", "x-consul-index": "1", "x-consul-knownleader": "true" };
/**
 * Most of a run is waiting. While nothing happens, timers fire late and together, which saves most of the CPU time.
 * During the faults, a step is shorter than the life of a session. Later, it is just short enough for a fresh view.
 */
const IDLE = { afterMs: 15_000, stepMs: 15_000 };
const IDLE_AFTER_FAULTS = { afterMs: 60_000, stepMs: 45_000 };

export class Process {
  readonly name: string;
  readonly clock: Clock;
  hasWonLock = false;
  readonly #exit = new AbortController();
  #pausedUntilMs = 0;

  constructor(
    readonly world: World,
    readonly node: number,
  ) {
    const { time } = world;
    this.name = `controller-${node + 1}`;
    this.clock = {
      nowMs: () => time.nowMs(),
      monoMs: () => time.monoMs(),
      sleep: (ms, signal) => this.sleepExactly(this.#withSlack(ms), signal),
    };
    setMaxListeners(0, this.#exit.signal);
  }

  /** The signal aborts when the process is killed. The agents must ignore its calls from then on. */
  get signal(): AbortSignal {
    return this.#exit.signal;
  }

  get isRunning(): boolean {
    return !this.signal.aborted && this.clock.monoMs() >= this.#pausedUntilMs;
  }

  kill(): void {
    this.#exit.abort();
  }

  pauseUntil(atMs: number): void {
    this.#pausedUntilMs = Math.max(this.#pausedUntilMs, atMs);
    this.world.timeline.add(this.name, "is paused");
  }

  sleepExactly(ms: number, signal?: AbortSignal): Promise<void> {
    return this.world.time.sleep(ms, signal).then(this.whenRunning);
  }

  /** Every timer and every response waits for this. */
  readonly whenRunning = (): Promise<void> | undefined => {
    const leftMs = this.#pausedUntilMs - this.clock.monoMs();
    return leftMs > 0 && !this.signal.aborted ? this.sleepExactly(leftMs, this.signal) : undefined;
  };

  /** Returns an HTTP client without a socket. `respond` returns the JSON document, or throws an AgentError. */
  httpClient(respond: (call: HttpCall) => unknown): HttpClient {
    return {
      address: "the model",
      reloadTls: () => {},
      close: () => {},
      stream: ({ path }) => Promise.reject(new Error(`The model cannot stream ${path}`)),
      call: async (call, decode) => {
        try {
          return decode({ status: 200, headers: HEADERS, text: JSON.stringify(await respond(call)) });
        } catch (error) {
          if (!(error instanceof AgentError)) this.world.errors.push(error);
          throw error;
        } finally {
          await this.whenRunning();
        }
      },
    };
  }

  #withSlack(ms: number): number {
    const { nowMs, lastEventAtMs } = this.world.timeline;
    if (nowMs - lastEventAtMs < IDLE.afterMs || this.world.marks.checks.length > 0) return ms;
    const isLong = this.world.areFaultsOver && nowMs - lastEventAtMs >= IDLE_AFTER_FAULTS.afterMs;
    const { stepMs } = isLong ? IDLE_AFTER_FAULTS : IDLE;
    return Math.ceil((nowMs + ms) / stepMs) * stepMs - nowMs;
  }
}
