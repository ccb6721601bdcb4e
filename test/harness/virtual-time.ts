/**
 * Provides a virtual clock that jumps to the next due timer, so that one process can simulate thousands of sidecars. It
 * is deterministic as long as the code under test does not wait for files, sockets, threads or real timers.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Clock } from "../../src/runtime/clock.js";

interface Due {
  atMs: number;
  /** Timers with the same due time run in this order, which is the order of their creation. */
  order: number;
  run: () => void;
}

export class VirtualTime implements Clock {
  #nowMs = 0;
  #asked = 0;
  /** The timers form a binary min-heap, ordered by due time. */
  readonly #due: Due[] = [];

  /** The clock starts at the Unix time `startedMs`. */
  constructor(private readonly startedMs: number) {}

  nowMs(): number {
    return this.startedMs + Math.round(this.#nowMs);
  }

  monoMs(): number {
    return this.#nowMs;
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      if (signal?.aborted === true) return resolve();
      const wake = () => {
        signal?.removeEventListener("abort", wake);
        resolve();
      };
      signal?.addEventListener("abort", wake);
      this.after(ms, wake);
    });
  }

  after(ms: number, run: () => void): void {
    const due: Due = { atMs: this.#nowMs + Math.max(0, ms), order: this.#asked++, run };
    let at = this.#due.push(due) - 1;
    for (let above = (at - 1) >> 1; at > 0 && isBefore(due, this.#due[above] as Due); above = (at - 1) >> 1) {
      this.#due[at] = this.#due[above] as Due;
      at = above;
    }
    this.#due[at] = due;
  }

  /** Advances the clock by `ms`. Timers that are due within the same millisecond run as one batch. */
  async pass(ms: number): Promise<void> {
    const endMs = this.#nowMs + ms;
    await settled();
    for (let next = this.#due[0]; next !== undefined && next.atMs <= endMs; next = this.#due[0]) {
      this.#nowMs = Math.max(this.#nowMs, next.atMs);
      const untilMs = Math.min(endMs, next.atMs + 1);
      for (let each: Due | undefined = next; each !== undefined && each.atMs <= untilMs; each = this.#due[0]) {
        this.#take();
        each.run();
      }
      await settled();
    }
    this.#nowMs = endMs;
  }

  #take(): void {
    const last = this.#due.pop();
    if (last === undefined || this.#due.length === 0) return;
    let at = 0;
    for (;;) {
      const [left, right] = [this.#due[2 * at + 1], this.#due[2 * at + 2]];
      const isRight = right !== undefined && left !== undefined && isBefore(right, left);
      const next = isRight ? right : left;
      if (next === undefined || isBefore(last, next)) break;
      this.#due[at] = next;
      at = 2 * at + (isRight ? 2 : 1);
    }
    this.#due[at] = last;
  }
}

/** Waits until no setImmediate callback is pending, because long computations span several event loop iterations. */
async function settled(): Promise<void> {
  do await nextTurn();
  while (process.getActiveResourcesInfo().includes("Immediate"));
}

function isBefore(a: Due, b: Due): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}
