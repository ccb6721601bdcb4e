/**
 * Estimates the steady rate of a transfer from the number of octets received over time. TCP starts slowly, and buffers
 * and token buckets let the first part through faster than the rest. The transfer is therefore cut into windows, and
 * the rate comes from the latest windows once most of them agree.
 */

export interface MeasuredRate {
  /** The rate was measured between these two offsets of the transfer, in octets. */
  from: number;
  to: number;
  /** The rate is in kbit/s and includes IP and TCP headers, assuming packets of 1,500 octets. */
  kbit: number;
  /** False if the test ended before the rate settled. The true rate can then be higher. */
  isSteady: boolean;
}

interface TransferCheckpoint {
  atMs: number;
  octets: number;
}

const MIN_WINDOW_MS = 50;
/**
 * A measuring window lasts until this many octets have arrived, so that a few packets cannot skew a slow link's rate.
 */
const MIN_WINDOW_OCTETS = 150_000;
/** The rate is steady if 6 of the last 8 measuring windows have rates within 6 % of each other. */
const COMPARED_WINDOWS = 8;
const MIN_AGREEING_WINDOWS = 6;
const MAX_RATE_SPREAD = 0.06;
/** After this time, the meter stops waiting for a steady rate. */
const SETTLE_TIMEOUT_MS = 2_000;
/** The meter waits twice as long for a steady rate while fewer octets than this have arrived. */
const SLOW_LINK_OCTETS = 4_000_000;
/** A packet of 1,500 octets carries 1,448 octets of TCP payload. */
const HEADER_OVERHEAD_FACTOR = 1_500 / 1_448;

export class RateMeter {
  readonly #checkpoints: TransferCheckpoint[] = [];

  /** Records that `octets` have arrived in total by `atMs`. Returns true if this completes a measuring window. */
  count(atMs: number, octets: number): boolean {
    const last = this.#checkpoints.at(-1);
    if (last !== undefined && (atMs - last.atMs < MIN_WINDOW_MS || octets - last.octets < MIN_WINDOW_OCTETS))
      return false;
    this.#checkpoints.push({ atMs, octets });
    return true;
  }

  /**
   * Returns the transfer's rate once it is steady, or an estimate after the timeout. Until then it returns undefined.
   */
  result(): MeasuredRate | undefined {
    const [first, last] = [this.#checkpoints[0], this.#checkpoints.at(-1)];
    if (first === undefined || last === undefined) return undefined;
    const steady = this.#steadyRate();
    if (steady !== undefined) return steady;
    const forMs = last.atMs - first.atMs;
    return forMs >= (last.octets < SLOW_LINK_OCTETS ? 2 : 1) * SETTLE_TIMEOUT_MS ? this.secondHalfRate() : undefined;
  }

  /** Returns the rate over the second half of the transfer's time, or undefined if no measuring window fits in it. */
  secondHalfRate(): MeasuredRate | undefined {
    const [first, last] = [this.#checkpoints[0], this.#checkpoints.at(-1)];
    const half = this.#checkpoints.find(({ atMs }) => atMs * 2 >= (first?.atMs ?? 0) + (last?.atMs ?? 0));
    return half === undefined || last === undefined || half === last ? undefined : rateBetween(half, last, false);
  }

  #steadyRate(): MeasuredRate | undefined {
    const marks = this.#checkpoints.slice(-COMPARED_WINDOWS - 1);
    if (marks.length <= COMPARED_WINDOWS) return undefined;
    const windows = marks.slice(1).map((end, i) => ({
      begin: marks[i] as TransferCheckpoint,
      end,
      kbit: kbitBetween(marks[i] as TransferCheckpoint, end),
    }));
    const byRate = [...windows].sort((a, b) => a.kbit - b.kbit);
    for (let i = 0; i + MIN_AGREEING_WINDOWS <= COMPARED_WINDOWS; i += 1) {
      const alike = byRate.slice(i, i + MIN_AGREEING_WINDOWS);
      const [slowest, fastest] = [alike[0]?.kbit ?? 0, alike.at(-1)?.kbit ?? 0];
      if (fastest - slowest > MAX_RATE_SPREAD * fastest) continue;
      // Outliers between the agreeing windows are included, because a delayed window makes the next one look too fast.
      const between = windows.filter((window) => alike.includes(window));
      return rateBetween(between[0]?.begin as TransferCheckpoint, between.at(-1)?.end as TransferCheckpoint, true);
    }
    return undefined;
  }
}

/** Returns the rate in kbit/s, including IP and TCP headers. */
export function kbitBetween(begin: TransferCheckpoint, end: TransferCheckpoint): number {
  return ((end.octets - begin.octets) * 8 * HEADER_OVERHEAD_FACTOR) / (end.atMs - begin.atMs);
}

function rateBetween(begin: TransferCheckpoint, end: TransferCheckpoint, isSteady: boolean): MeasuredRate {
  return { from: begin.octets, to: end.octets, kbit: Math.round(kbitBetween(begin, end)), isSteady };
}
