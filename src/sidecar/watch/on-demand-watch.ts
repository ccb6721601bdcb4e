/**
 * Runs the watch of the whole cluster only while a listing, the web page or a placement needs it, and stops it after an
 * idle timeout. If all sidecars watched all the time, Consul's load would grow with the square of the cluster's size.
 */
import { childController } from "../../runtime/child-signal.js";
import type { Clock } from "../../runtime/clock.js";

const STAYS_MS = 300_000;

export class OnDemandWatch {
  #askedMs = Number.NEGATIVE_INFINITY;
  #waiting: (() => void)[] = [];

  constructor(private readonly clock: Pick<Clock, "monoMs" | "sleep">) {}

  /** Starts the watch if it is not running, and restarts the idle timeout. */
  ask(): void {
    this.#askedMs = this.clock.monoMs();
    for (const begin of this.#waiting.splice(0)) begin();
  }

  /**
   * Runs `watch` on each demand, and aborts it after the idle timeout. Resolves when the signal aborts, and rejects if
   * `watch` rejects.
   */
  async serve(attend: (signal: AbortSignal) => Promise<void>, signal: AbortSignal): Promise<void> {
    signal.addEventListener("abort", () => this.ask(), { once: true });
    for (;;) {
      if (this.#leavesInMs <= 0 && !signal.aborted) await new Promise<void>((resolve) => this.#waiting.push(resolve));
      if (signal.aborted) return;
      const attending = childController(signal);
      await Promise.all([attend(attending.signal), this.#leaves(signal).then(() => attending.abort())]);
    }
  }

  async #leaves(signal: AbortSignal): Promise<void> {
    while (this.#leavesInMs > 0 && !signal.aborted) await this.clock.sleep(this.#leavesInMs, signal);
  }

  get #leavesInMs(): number {
    return this.#askedMs + STAYS_MS - this.clock.monoMs();
  }
}
