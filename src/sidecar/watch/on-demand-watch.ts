/**
 * Whether somebody asks this sidecar for the whole cluster: a listing, a page, a decision. Only then it is read from
 * Consul, and for some minutes after. All sidecars together would otherwise read the square of the cluster's size.
 */
import { childController } from "../../runtime/child-signal.js";
import type { Clock } from "../../runtime/clock.js";

const STAYS_MS = 300_000;

export class OnDemandWatch {
  #askedMs = Number.NEGATIVE_INFINITY;
  #waiting: (() => void)[] = [];

  constructor(private readonly clock: Pick<Clock, "monoMs" | "sleep">) {}

  ask(): void {
    this.#askedMs = this.clock.monoMs();
    for (const begin of this.#waiting.splice(0)) begin();
  }

  /**
   * Runs `attend` from when somebody asks until nobody has for some minutes, and again, until the signal aborts.
   * Rejects as `attend` does.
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
