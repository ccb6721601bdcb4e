/**
 * Tells a lossy link from a rate limit that scans have tripped. After a burst of losses, the link pauses at the slow
 * pace and gets no new fault. If the slow probes are lost too, the loss is real. If they pass, it is forgotten. Pure.
 */

/**
 * A burst has this many losses among BURST_PROBES probes. On a link that is known to lose, it needs more, because
 * chance alone brings three close together.
 */
const BURST_LOSSES = { first: 3, known: 5 };
const BURST_PROBES = 25;
/** Other sidecars can trip the same limit for some seconds. The test ignores this time after each loss that it sees. */
export const SETTLING_MS = 5_000;
/**
 * The pause is a sequential probability ratio test of 6 % loss against 0.5 %. Two losses among 35 probes confirm the
 * loss, and 70 replies in a row refute it.
 */
const SCORE = { perLoss: 2.5, perReply: -0.057, confirmed: 3, refuted: -4 };
const CONFIRMATION_LIFETIME_MS = 60_000;
/** This many fast probes without a burst end the suspicion of a rate limit. A second burst before that limits the pace. */
const FAST_PROBES_TO_END_SUSPICION = 300;
const SLOW_PACE_MS = 86_400_000;
/** A flow on a bad path also loses a burst. The link can have a rate limit as well, so only this many are excused. */
const MAX_EXCUSED_BURSTS = 2;

interface Pause {
  countsFromMs: number;
  score: number;
  wasFast: boolean;
}

export class RateLimitGuard {
  /** Until this time, in Unix milliseconds, the peer counts as limiting the rate. */
  limitedUntilMs = 0;
  /** The owner sets this while an earlier scan's bad path may still exist. */
  expectsBadPath = false;
  #pause: Pause | undefined;
  #losses: { number: number; isFast: boolean; atMs: number }[] = [];
  #probes = 0;
  #excusedBursts = 0;
  #confirmedUntilMs = 0;
  /** Positive while a rate limit is suspected. */
  #fastProbesToEndSuspicion = 0;

  get isPaused(): boolean {
    return this.#pause !== undefined;
  }

  /** Counts a small probe. Returns true if it has refuted the loss that began the pause. */
  add(probe: { isLost: boolean; isFast: boolean; isRetry: boolean; atMs: number }, isKnownToLose: boolean): boolean {
    const { isLost, isFast, isRetry, atMs } = probe;
    if (this.#pause !== undefined) return !isFast && this.#test(this.#pause, isLost, atMs);
    if (isFast && this.#fastProbesToEndSuspicion > 0) this.#fastProbesToEndSuspicion -= 1;
    // Retries are sent on flows that lose, so they overstate the link's loss.
    if (isRetry) return false;
    this.#probes += 1;
    if (!isLost) return false;
    this.#losses = this.#losses.filter(({ number }) => number > this.#probes - BURST_PROBES);
    const isBurst =
      this.#losses.push({ number: this.#probes, isFast, atMs }) >= BURST_LOSSES[isKnownToLose ? "known" : "first"];
    const wasFast = this.#losses.some((loss) => loss.isFast);
    if (isBurst && atMs >= this.#confirmedUntilMs && (wasFast || !isKnownToLose))
      this.#pause = { countsFromMs: atMs + SETTLING_MS, score: 0, wasFast };
    return false;
  }

  /** Forgets the recent losses that have another explanation, and ends a pause that they helped to begin. */
  forget(isExplained: (atMs: number) => boolean): void {
    const left = this.#losses.filter(({ atMs }) => !isExplained(atMs));
    if (left.length < this.#losses.length) this.#pause = undefined;
    this.#losses = left;
  }

  /** Notes that the slow pace has the loss too, which ends a pause and prevents the next one for a while. */
  confirm(atMs: number): void {
    this.#pause = undefined;
    this.#losses = [];
    this.#confirmedUntilMs = atMs + CONFIRMATION_LIFETIME_MS;
    this.#fastProbesToEndSuspicion = 0;
  }

  /** Notes that the fast pace seems to have caused loss or silence. */
  suspectLimit(atMs: number): void {
    const isSecond = this.#fastProbesToEndSuspicion > 0;
    this.#fastProbesToEndSuspicion = isSecond ? 0 : FAST_PROBES_TO_END_SUSPICION;
    if (isSecond) this.limitedUntilMs = atMs + SLOW_PACE_MS;
  }

  #suspectLimitUnlessExcused(atMs: number): void {
    if (this.expectsBadPath && this.#excusedBursts < MAX_EXCUSED_BURSTS) this.#excusedBursts += 1;
    else this.suspectLimit(atMs);
  }

  #test(pause: Pause, isLost: boolean, atMs: number): boolean {
    if (atMs < pause.countsFromMs) return false;
    pause.score += isLost ? SCORE.perLoss : SCORE.perReply;
    if (isLost) pause.countsFromMs = atMs + SETTLING_MS;
    if (pause.score > SCORE.refuted && pause.score < SCORE.confirmed) return false;
    if (pause.score > 0) {
      this.confirm(atMs);
      return false;
    }
    this.#pause = undefined;
    this.#losses = [];
    if (pause.wasFast) this.#suspectLimitUnlessExcused(atMs);
    return true;
  }
}
