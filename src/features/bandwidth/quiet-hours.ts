/** Learns which hours of the day have the least traffic on this node. Nothing is stored, so a restart starts over. */

const HOURS = 24;
const QUIET_HOURS = 8;
const HOUR_MS = 3_600_000;
/** Each new day has this weight in an hour's exponentially weighted moving average. */
const NEW_SHARE = 1 / 4;

export class QuietHours {
  /** The map holds the average rate in kbit/s, keyed by hour of the day (UTC). */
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

  /** Returns true in the eight quietest hours of the day, and in every hour until a whole day has been observed. */
  isQuiet(nowMs: number): boolean {
    const own = this.#averages.get(Math.floor(nowMs / HOUR_MS) % HOURS);
    if (own === undefined || this.#averages.size < HOURS) return true;
    return [...this.#averages.values()].filter((average) => average < own).length < QUIET_HOURS;
  }
}
