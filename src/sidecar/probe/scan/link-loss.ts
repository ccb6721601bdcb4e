/**
 * Estimates the loss of one link from its steady probes and its scans. It decides when a burst of probes is needed and
 * what the burst has shown, but sends nothing itself.
 *
 * A loss that the link's baseline does not explain starts a trial. The trial finds the fault `loss` at 0.75 % or more,
 * and `slight-loss` below that if the link loses more than the node's other links. Otherwise the loss was chance. A
 * CUSUM ends the fault after enough probes without that loss. A trial can also run during a fault.
 */
import { binomialTail } from "../../../beacon/diagnosis/binomial.js";
import type { LinkFault } from "../../../beacon/records/record.js";

export interface LossCounts {
  sent: number;
  lost: number;
  /** The number of lost probes, counting at most two per round, because one hiccup of a host can lose a whole round. */
  events: number;
}

/** A trial is a burst of probes that tests whether a suspicious loss is real. */
interface Trial extends LossCounts {
  sinceMs: number;
  /** The trial sends at least this many probes, even if none is lost. */
  minProbes: number;
}

/** A link with this loss is bad. The threshold is between 1 %, which must be bad, and 0.3 %, which must never be. */
const BAD_LOSS_RATIO = 0.0075;
/**
 * A link is called bad only after this many lost probes. The loss is then known to within a sixth, and bad-paths.ts can
 * locate it.
 */
const MIN_LOST_FOR_BAD = 40;
const MIN_EVENTS_FOR_BAD = 12;
/** A trial also ends after this many loss events if its loss is far below the bad threshold. */
const SLIGHT_TRIAL_END_EVENTS = 10;
const MIN_SLIGHT_EVENTS = 5;
/** After this many loss events, a trial can raise the suspicion of a fault. */
const SUSPECT_EVENTS = 4;
/** On a link without baseline loss, a trial starts with this many probes. Each loss event adds PROBES_PER_EVENT. */
const INITIAL_TRIAL_PROBES = 1_024;
const PROBES_PER_EVENT = 2_500;
const MAX_TRIAL_PROBES = 12_000;
/** A baseline loss below this ratio counts as zero. */
const NEGLIGIBLE_RATIO = 0.0002;
/**
 * A lost probe starts a trial if, at the baseline loss, it follows the previous one this soon with less than this
 * probability.
 */
const TRIAL_TRIGGER_PROBABILITY = 0.02;
/**
 * A slight loss is a fault only if it is this many times the loss of the node's other links, at SLIGHT_SIGNIFICANCE.
 */
const SLIGHT_FACTOR = 2;
const SLIGHT_SIGNIFICANCE = 0.005;
/**
 * These are thresholds of the CUSUM, a log-likelihood ratio for the loss having fallen to a quarter. The first starts a
 * confirming burst, and the second ends the fault.
 */
const CUSUM_RECOVERY_SUSPECTED = 1.5;
const CUSUM_RECOVERY_PROVEN = 10;
/** The baseline counts are halved at this size, so that they reflect the last few hours. */
const MAX_BASELINE_PROBES = 40_000;

export class LinkLoss {
  /** The counts since the last fault began or ended, excluding the running trial. */
  #baseline = noCounts();
  #trial: Trial | undefined;
  #fault: { sinceMs: number; isBad: boolean } | undefined;
  #recovery = { score: 0, counts: noCounts() };
  #probesSinceEvent = Infinity;

  get fault(): LinkFault | undefined {
    if (this.#fault === undefined) return undefined;
    const { sinceMs, isBad } = this.#fault;
    return { what: isBad ? "loss" : "slight-loss", sinceMs, lossRatio: ratioOf(this.#baseline) };
  }

  /** The counts since the last fault began or ended, including the running trial. */
  get counts(): LossCounts {
    return sum([this.#baseline, this.#trial ?? noCounts()]);
  }

  get isOnTrial(): boolean {
    return this.#trial !== undefined;
  }

  /** Whether the trial needs more probes. */
  get needsProbes(): boolean {
    const trial = this.#trial;
    if (trial === undefined || isBad(trial)) return false;
    if (trial.events >= SLIGHT_TRIAL_END_EVENTS && ratioOf(trial) < BAD_LOSS_RATIO / 2) return false;
    // A link that loses no more than its baseline uses up this allowance, which ends the trial.
    const perEvent = Math.min(PROBES_PER_EVENT, 0.5 / this.#baselineRatio());
    // A link without loss is the reference for the others, so it gets all the probes that a sweep requests.
    const maxProbes = trial.events === 0 ? Infinity : MAX_TRIAL_PROBES;
    return trial.sent < Math.min(maxProbes, trial.minProbes + perEvent * trial.events);
  }

  /** The trial's loss ratio, or undefined while the baseline loss could still explain it. */
  get suspectedRatio(): number | undefined {
    const trial = this.#trial;
    if (trial === undefined || trial.events < SUSPECT_EVENTS) return undefined;
    return binomialTail(trial.events, trial.sent, 2 * this.#baselineRatio()) < 0.01 ? ratioOf(trial) : undefined;
  }

  /** Whether the fault seems to be over, which a burst should confirm. */
  get mayBeOver(): boolean {
    return this.#fault !== undefined && this.#recovery.score > CUSUM_RECOVERY_SUSPECTED;
  }

  /** Counts a round or a single probe. A lost probe can start a trial. */
  add(sent: number, lost: number, atMs: number): void {
    const counts = { sent, lost, events: Math.min(lost, 2) };
    Object.assign(this.#trial ?? this.#baseline, sum([this.#trial ?? this.#baseline, counts]));
    const gap = lost > 1 ? sent / lost : this.#probesSinceEvent + sent;
    this.#probesSinceEvent = lost > 0 ? 0 : gap;
    const baselineRatio = this.#baselineRatio();
    if (lost > 0 && (baselineRatio === 0 || gap * baselineRatio < TRIAL_TRIGGER_PROBABILITY))
      this.beginTrial(Math.min(INITIAL_TRIAL_PROBES, 1 / baselineRatio), atMs);
    if (this.#baseline.sent > MAX_BASELINE_PROBES) this.#baseline = halved(this.#baseline);
    if (this.#fault !== undefined) this.#updateRecoveryCusum(counts);
  }

  beginTrial(minProbes: number, atMs: number): void {
    this.#trial ??= { sinceMs: atMs, minProbes, ...noCounts() };
    this.#trial.minProbes = Math.max(this.#trial.minProbes, minProbes);
  }

  /** Ends the trial early if it has shown a bad link, which needs no comparison with other links. */
  concludeIfBad(): void {
    if (this.#trial !== undefined && isBad(this.#trial)) this.#beginFault(this.#trial, true);
  }

  /** Ends the trial. `others` holds the counts of this node's other links, against which a slight loss is measured. */
  conclude(others: readonly LossCounts[]): void {
    this.concludeIfBad();
    const trial = this.#trial;
    if (trial === undefined) return;
    if (this.#fault === undefined && losesMoreThanOthers(trial, others)) return this.#beginFault(trial, false);
    this.#baseline = this.counts;
    this.#trial = undefined;
  }

  /** Forgets the trial and the fault. The caller has found that the loss affects only some paths. */
  reset(): void {
    this.#baseline = noCounts();
    this.#trial = this.#fault = undefined;
  }

  #beginFault({ sinceMs, sent, lost, events }: Trial, isBadLoss: boolean): void {
    this.#fault = { sinceMs: this.#fault?.sinceMs ?? sinceMs, isBad: isBadLoss };
    this.#baseline = { sent, lost, events };
    this.#trial = undefined;
    this.#recovery = { score: 0, counts: noCounts() };
  }

  #updateRecoveryCusum(counts: LossCounts): void {
    const ratio = Math.min(0.9, ratioOf(this.#baseline));
    const perReply = Math.log((1 - ratio / 4) / (1 - ratio));
    const score = this.#recovery.score + (counts.sent - counts.lost) * perReply - counts.lost * Math.log(4);
    this.#recovery =
      score > 0 ? { score, counts: sum([this.#recovery.counts, counts]) } : { score: 0, counts: noCounts() };
    if (score < CUSUM_RECOVERY_PROVEN) return;
    this.#baseline = this.#recovery.counts;
    this.#trial = this.#fault = undefined;
  }

  /** Returns a lower confidence bound of the baseline loss, so that a few lost probes do not become the baseline. */
  #baselineRatio(): number {
    const { sent, events } = this.#baseline;
    const ratio = (events - 2 * Math.sqrt(events)) / Math.max(1, sent);
    return ratio < NEGLIGIBLE_RATIO ? 0 : ratio;
  }
}

function isBad(counts: LossCounts): boolean {
  return counts.lost >= MIN_LOST_FOR_BAD && counts.events >= MIN_EVENTS_FOR_BAD && ratioOf(counts) >= BAD_LOSS_RATIO;
}

/**
 * Returns whether the link loses significantly more than the better half of the others. A loss that all links share is
 * no fault.
 */
function losesMoreThanOthers(link: LossCounts, others: readonly LossCounts[]): boolean {
  const ratios = others.map(ratioOf).sort((a, b) => a - b);
  const median = ratios[Math.floor((ratios.length - 1) / 2)] ?? 0;
  const better = sum(others.filter((other) => ratioOf(other) <= median));
  const share = (SLIGHT_FACTOR * link.sent) / (SLIGHT_FACTOR * link.sent + better.sent);
  const chance = binomialTail(link.events, link.events + Math.ceil(better.events), share);
  return link.events >= MIN_SLIGHT_EVENTS && chance < SLIGHT_SIGNIFICANCE;
}

function ratioOf({ sent, lost }: LossCounts): number {
  return lost / Math.max(1, sent);
}

function noCounts(): LossCounts {
  return { sent: 0, lost: 0, events: 0 };
}

function sum(all: readonly LossCounts[]): LossCounts {
  const total = noCounts();
  for (const { sent, lost, events } of all) {
    total.sent += sent;
    total.lost += lost;
    total.events += events;
  }
  return total;
}

function halved({ sent, lost, events }: LossCounts): LossCounts {
  return { sent: sent / 2, lost: lost / 2, events: events / 2 };
}
