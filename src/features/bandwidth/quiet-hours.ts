/** Which hours of the day are quiet on this node, by its own traffic since the sidecar started. Pure. */

const HOURS = 24;
const QUIET_HOURS = 8;
const HOUR_MS = 3_600_000;
/** Of a new day in the average of an hour. */
const NEW_SHARE = 1 / 4;

export class QuietHours {
  /** Average rate of each hour of the day, by UTC. */
  readonly #averages = new Map<number, number>();
  #hour = 0;
  #rates: number[] = [];

  note(nowMs: number, kbit: number): void {
    const hour = Math.floor(nowMs / HOUR_MS);
    if (hour !== this.#hour && this.#rates.length > 0) {
      const average = this.#rates.reduce((sum, rate) => sum + rate, 0) / this.#rates.length;
      const before = this.#averages.get(this.#hour % HOURS) ?? average;
      this.#averages.set(this.#hour % HOURS, before + NEW_SHARE * (average - before));
      this.#rates = [];
    }
    this.#hour = hour;
    this.#rates.push(kbit);
  }

  /** Whether this is one of the quietest. In the first day, every hour is. */
  isQuiet(nowMs: number): boolean {
    const own = this.#averages.get(Math.floor(nowMs / HOUR_MS) % HOURS);
    if (own === undefined || this.#averages.size < HOURS) return true;
    return [...this.#averages.values()].filter((average) => average < own).length < QUIET_HOURS;
  }
}
