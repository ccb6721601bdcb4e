/**
 * Finds the rate of a transfer from how much has arrived at which time, and when it has become steady. Pure. TCP begins
 * slowly, and buffers and token buckets let the first part through faster than the rest. So the time is divided into
 * windows, and the rate is that of the last ones, once most of them are alike.
 */

export interface Span {
  /** The part that was judged: octets that had arrived at its beginning and at its end. */
  from: number;
  to: number;
  /** Of IP packets, as if all had 1,500 octets. */
  kbit: number;
  /** Otherwise the time was over before, and the rate could be higher. */
  isSteady: boolean;
}

interface Mark {
  atMs: number;
  octets: number;
}

const WINDOW_MS = 50;
/** On slow links a window is longer, because a few packets more or less must not count. */
const WINDOW_OCTETS = 150_000;
const WINDOWS = 8;
const ALIKE_WINDOWS = 6;
const SPREAD = 0.06;
const LONG_MS = 2_000;
/** While less than this has arrived, it takes twice as long. */
const LONG_OCTETS = 4_000_000;
/** A packet of 1,500 octets carries 1,448 of TCP. */
const IP_SHARE = 1_500 / 1_448;

export class RateMeter {
  readonly #marks: Mark[] = [];

  /** `octets`: all that have arrived. Whether a window has ended. */
  count(atMs: number, octets: number): boolean {
    const last = this.#marks.at(-1);
    if (last !== undefined && (atMs - last.atMs < WINDOW_MS || octets - last.octets < WINDOW_OCTETS)) return false;
    this.#marks.push({ atMs, octets });
    return true;
  }

  /** Undefined while it takes longer. */
  result(): Span | undefined {
    const [first, last] = [this.#marks[0], this.#marks.at(-1)];
    if (first === undefined || last === undefined) return undefined;
    const steady = this.#steady();
    if (steady !== undefined) return steady;
    const forMs = last.atMs - first.atMs;
    return forMs >= (last.octets < LONG_OCTETS ? 2 : 1) * LONG_MS ? this.rest() : undefined;
  }

  /** The second half of the time. Undefined if nothing has arrived for long enough. */
  rest(): Span | undefined {
    const [first, last] = [this.#marks[0], this.#marks.at(-1)];
    const half = this.#marks.find(({ atMs }) => atMs * 2 >= (first?.atMs ?? 0) + (last?.atMs ?? 0));
    return half === undefined || last === undefined || half === last ? undefined : spanOf(half, last, false);
  }

  #steady(): Span | undefined {
    const marks = this.#marks.slice(-WINDOWS - 1);
    if (marks.length <= WINDOWS) return undefined;
    const windows = marks
      .slice(1)
      .map((end, i) => ({ begin: marks[i] as Mark, end, kbit: kbitBetween(marks[i] as Mark, end) }));
    const byRate = [...windows].sort((a, b) => a.kbit - b.kbit);
    for (let i = 0; i + ALIKE_WINDOWS <= WINDOWS; i += 1) {
      const alike = byRate.slice(i, i + ALIKE_WINDOWS);
      const [slowest, fastest] = [alike[0]?.kbit ?? 0, alike.at(-1)?.kbit ?? 0];
      if (fastest - slowest > SPREAD * fastest) continue;
      // With those between them: if one was late, the next one is too fast.
      const between = windows.filter((window) => alike.includes(window));
      return spanOf(between[0]?.begin as Mark, between.at(-1)?.end as Mark, true);
    }
    return undefined;
  }
}

/** In kbit/s of IP packets. */
export function kbitBetween(begin: Mark, end: Mark): number {
  return ((end.octets - begin.octets) * 8 * IP_SHARE) / (end.atMs - begin.atMs);
}

function spanOf(begin: Mark, end: Mark, isSteady: boolean): Span {
  return { from: begin.octets, to: end.octets, kbit: Math.round(kbitBetween(begin, end)), isSteady };
}
