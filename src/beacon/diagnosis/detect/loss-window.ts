/**
 * Counts the lost ones among the newest probes of one kind. The window slides, and it also drops the probes from before
 * a change of the loss rate, so that it follows a sudden fault and a repair within a few losses. Pure.
 */
export interface LossCounts {
  sent: number;
  lost: number;
}

const { log } = Math;

/** This many losses give the rate to within a tenth, so a window needs no more. */
const MAX_LOSSES = 100;
/** At this log-likelihood ratio, a difference between two loss rates is worth more probes. */
export const EVIDENCE_FOR_DOUBT = 2;
/**
 * At this log-likelihood ratio, a window drops its probes from before a change. Each loss is a possible change point,
 * so the logarithm of their number is added.
 */
const EVIDENCE_FOR_CHANGE = 6;
/** A change counts as a trend only if the loss after it differs from that of the whole window by this factor. */
const TREND_FACTOR = 2;

export class LossWindow implements LossCounts {
  /** Says whether the newest probes seem to lose more or less than the earlier ones. `followChange` sets it. */
  trend: "rising" | "falling" | undefined;
  /** Probes are numbered in order. The window has those from `#start` up to, but without, `#end`. */
  #start = 0;
  #end = 0;
  #followedEnd = 0;
  #losses: { number: number; atMs: number }[] = [];

  constructor(private readonly maxProbes: number) {}

  get sent(): number {
    return this.#end - this.#start;
  }

  get lost(): number {
    return this.#losses.length;
  }

  get isFull(): boolean {
    return this.sent >= this.maxProbes;
  }

  /** When the oldest lost probe of the window was sent. */
  get sinceMs(): number | undefined {
    return this.#losses[0]?.atMs;
  }

  add(isLost: boolean, atMs: number): void {
    if (isLost) this.#losses.push({ number: this.#end, atMs });
    this.#end += 1;
    const excess = this.#losses.at(-MAX_LOSSES - 1);
    this.#startAt(Math.max(this.#start, this.#end - this.maxProbes, (excess?.number ?? -1) + 1));
  }

  /** Returns the counts from each lost probe to the end of the window, the longest first. */
  tails(): (LossCounts & { sinceMs: number })[] {
    return this.#losses.map(({ number, atMs }, i) => ({
      sent: this.#end - number,
      lost: this.lost - i,
      sinceMs: atMs,
    }));
  }

  clear(): void {
    this.#startAt(this.#end);
    this.trend = undefined;
  }

  /**
   * Finds the likeliest change point (a generalized likelihood ratio test), and cuts the window if it is certain. If
   * `expectsEnd` is true, the replies since the last loss are tested by themselves, which needs less evidence.
   */
  followChange(expectsEnd = false): void {
    if (this.#followedEnd === this.#end) return;
    this.#followedEnd = this.#end;
    const afterLast = (this.#losses.at(-1)?.number ?? this.#start) + 1;
    const lossy = { sent: afterLast - this.#start, lost: this.lost };
    if (expectsEnd && evidenceOfMoreLoss(lossy, { sent: this.#end - afterLast, lost: 0 }) > EVIDENCE_FOR_CHANGE)
      this.#startAt(afterLast);
    for (let start = this.#findChange(); start > this.#start; start = this.#findChange()) this.#startAt(start);
  }

  /** Sets the trend, and returns where the window should start. */
  #findChange(): number {
    let best = { evidence: EVIDENCE_FOR_CHANGE + Math.log1p(this.lost), number: this.#start };
    let trendEvidence = EVIDENCE_FOR_DOUBT;
    this.trend = undefined;
    for (const [index, loss] of this.#losses.entries()) {
      // A rise begins with a lost probe, and a fall begins after one.
      for (const isFall of [0, 1]) {
        const [number, lostBefore] = [loss.number + isFall, index + isFall];
        const after = { sent: this.#end - number, lost: this.lost - lostBefore };
        const evidence =
          (isFall ? -1 : 1) * evidenceOfMoreLoss(after, { sent: number - this.#start, lost: lostBefore });
        if (evidence > best.evidence) best = { evidence, number };
        const factor = lossRatioOf(after) / lossRatioOf(this);
        if (evidence < trendEvidence || (factor > 1 / TREND_FACTOR && factor < TREND_FACTOR)) continue;
        [trendEvidence, this.trend] = [evidence, isFall ? "falling" : "rising"];
      }
    }
    return best.number;
  }

  #startAt(number: number): void {
    this.#start = number;
    while ((this.#losses[0]?.number ?? Infinity) < number) this.#losses.shift();
  }
}

/** A run of this many lost probes is an interruption, unless the link loses so much that such runs are common. */
export const MIN_INTERRUPTION_PROBES = 3;
/** A longer interruption is an outage, and not part of any flapping. */
export const MAX_INTERRUPTION_MS = 60_000;
const COMMON_RUN_PROBABILITY = 0.001;
const MAX_COMMON_RUN_PROBES = 12;

/** Adds one sequence of probes to a window, and leaves its interruptions out, because they are events and no rate. */
export class InterruptionFilter {
  #lostAtMs: number[] = [];

  constructor(private readonly window: LossWindow) {}

  /** Returns how many losses the window has gained. A run of losses is counted with the reply that ends it. */
  add(isLost: boolean, atMs: number): number {
    const { window } = this;
    const run = this.#lostAtMs;
    if (isLost) {
      if (run.length <= MAX_COMMON_RUN_PROBES) run.push(atMs);
      return 0;
    }
    const ratio = window.lost / (window.sent + MAX_COMMON_RUN_PROBES);
    const isCommon = run.length <= MAX_COMMON_RUN_PROBES && ratio ** run.length >= COMMON_RUN_PROBABILITY;
    const counted = run.length < MIN_INTERRUPTION_PROBES || isCommon ? run : [];
    for (const lostAtMs of counted) window.add(true, lostAtMs);
    window.add(false, atMs);
    this.#lostAtMs = [];
    return counted.length;
  }

  /** Forgets the losses since the last reply that have another explanation than the network. */
  forget(isExplained: (atMs: number) => boolean): void {
    this.#lostAtMs = this.#lostAtMs.filter((atMs) => !isExplained(atMs));
  }
}

export function lossRatioOf({ sent, lost }: LossCounts): number {
  return sent === 0 ? 0 : lost / sent;
}

/**
 * Returns the log-likelihood ratio that two groups of probes have different loss rates (half the G statistic). It is
 * negative if `a` loses less than `b`.
 */
export function evidenceOfMoreLoss(a: LossCounts, b: LossCounts): number {
  const evidence = fit(a.sent, a.lost) + fit(b.sent, b.lost) - fit(a.sent + b.sent, a.lost + b.lost);
  return lossRatioOf(a) < lossRatioOf(b) ? -evidence : evidence;
}

/** Returns the log-likelihood of the counts at their own loss rate. */
function fit(sent: number, lost: number): number {
  return lost === 0 || lost === sent ? 0 : lost * log(lost / sent) + (sent - lost) * log(1 - lost / sent);
}
