/**
 * Provides a virtual clock that jumps to the next due timer, so that one process can simulate thousands of sidecars. It
 * is deterministic as long as the code under test does not wait for files, sockets, threads or real timers.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Clock } from "../../src/runtime/clock.js";

interface Timer {
  atMs: number;
  /** Timers with the same due time run in this order, which is the order of their creation. */
  order: number;
  run: () => void;
}

export class VirtualTime implements Clock {
  #nowMs = 0;
  #nextOrder = 0;
  /** The timers form a binary min-heap, ordered by due time. */
  readonly #timers: Timer[] = [];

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
    const due: Timer = { atMs: this.#nowMs + Math.max(0, ms), order: this.#nextOrder++, run };
    let at = this.#timers.push(due) - 1;
    for (let above = (at - 1) >> 1; at > 0 && isBefore(due, this.#timers[above] as Timer); above = (at - 1) >> 1) {
      this.#timers[at] = this.#timers[above] as Timer;
      at = above;
    }
    this.#timers[at] = due;
  }

  /** Advances the clock by `ms`. Timers that are due within the same millisecond run as one batch. */
  async pass(ms: number): Promise<void> {
    const endMs = this.#nowMs + ms;
    await drainEventLoop();
    for (let next = this.#timers[0]; next !== undefined && next.atMs <= endMs; next = this.#timers[0]) {
      this.#nowMs = Math.max(this.#nowMs, next.atMs);
      const untilMs = Math.min(endMs, next.atMs + 1);
      for (let each: Timer | undefined = next; each !== undefined && each.atMs <= untilMs; each = this.#timers[0]) {
        this.#popTimer();
        each.run();
      }
      await drainEventLoop();
    }
    this.#nowMs = endMs;
  }

  #popTimer(): void {
    const last = this.#timers.pop();
    if (last === undefined || this.#timers.length === 0) return;
    let at = 0;
    for (;;) {
      const [left, right] = [this.#timers[2 * at + 1], this.#timers[2 * at + 2]];
      const isRight = right !== undefined && left !== undefined && isBefore(right, left);
      const next = isRight ? right : left;
      if (next === undefined || isBefore(last, next)) break;
      this.#timers[at] = next;
      at = 2 * at + (isRight ? 2 : 1);
    }
    this.#timers[at] = last;
  }
}

/** Waits until no setImmediate callback is pending, because long computations span several event loop iterations. */
async function drainEventLoop(): Promise<void> {
  do await nextTurn();
  while (process.getActiveResourcesInfo().includes("Immediate"));
}

function isBefore(a: Timer, b: Timer): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}
