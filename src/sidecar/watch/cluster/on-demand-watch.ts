/**
 * Runs the watch of the whole cluster only while an API request, the web page or a placement needs it, and stops it
 * after an idle timeout. If all sidecars watched all the time, Consul's load would grow with the square of the
 * cluster's size.
 */
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";

const IDLE_TIMEOUT_MS = 300_000;

export class OnDemandWatch {
  #lastDemandMs = Number.NEGATIVE_INFINITY;
  #demandWaiters: (() => void)[] = [];

  constructor(private readonly clock: Pick<Clock, "monoMs" | "sleep">) {}

  /** Starts the watch if it is not running, and restarts the idle timeout. */
  keepAlive(): void {
    this.#lastDemandMs = this.clock.monoMs();
    for (const begin of this.#demandWaiters.splice(0)) begin();
  }

  /**
   * Starts `watch` whenever `keepAlive` is called while it is not running, and aborts it after the idle timeout.
   * Resolves when the signal aborts, and rejects if `watch` rejects.
   */
  async serve(watch: (signal: AbortSignal) => Promise<void>, signal: AbortSignal): Promise<void> {
    signal.addEventListener("abort", () => this.keepAlive(), { once: true });
    for (;;) {
      if (this.#msUntilIdle <= 0 && !signal.aborted)
        await new Promise<void>((resolve) => this.#demandWaiters.push(resolve));
      if (signal.aborted) return;
      const running = childController(signal);
      await Promise.all([watch(running.signal), this.#sleepUntilIdle(signal).then(() => running.abort())]);
    }
  }

  async #sleepUntilIdle(signal: AbortSignal): Promise<void> {
    while (this.#msUntilIdle > 0 && !signal.aborted) await this.clock.sleep(this.#msUntilIdle, signal);
  }

  get #msUntilIdle(): number {
    return this.#lastDemandMs + IDLE_TIMEOUT_MS - this.clock.monoMs();
  }
}
