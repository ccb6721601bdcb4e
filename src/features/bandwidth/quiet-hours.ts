/** Learns which hours of the day have the least traffic on this node. Nothing is stored, so a restart starts over. */
import { HOUR_MS } from "../../beacon/time-text.js";

const HOURS_PER_DAY = 24;
const QUIET_HOURS_PER_DAY = 8;
/** An hour's typical traffic is an exponentially weighted moving average, in which the newest day has this weight. */
const EWMA_WEIGHT = 1 / 4;

export class QuietHours {
  /** The map holds the average rate in kbit/s, keyed by hour of the day (UTC). */
  readonly #averageKbitByHour = new Map<number, number>();
  #currentHour = 0;
  #currentHourRates: number[] = [];

  addSample(nowMs: number, kbit: number): void {
    const hour = Math.floor(nowMs / HOUR_MS);
    if (hour !== this.#currentHour && this.#currentHourRates.length > 0) {
      const average = this.#currentHourRates.reduce((sum, rate) => sum + rate, 0) / this.#currentHourRates.length;
      const before = this.#averageKbitByHour.get(this.#currentHour % HOURS_PER_DAY) ?? average;
      this.#averageKbitByHour.set(this.#currentHour % HOURS_PER_DAY, before + EWMA_WEIGHT * (average - before));
      this.#currentHourRates = [];
    }
    this.#currentHour = hour;
    this.#currentHourRates.push(kbit);
  }

  /** Returns true in the eight quietest hours of the day, and in every hour until a whole day has been observed. */
  isQuiet(nowMs: number): boolean {
    const own = this.#averageKbitByHour.get(Math.floor(nowMs / HOUR_MS) % HOURS_PER_DAY);
    if (own === undefined || this.#averageKbitByHour.size < HOURS_PER_DAY) return true;
    return [...this.#averageKbitByHour.values()].filter((average) => average < own).length < QUIET_HOURS_PER_DAY;
  }
}
