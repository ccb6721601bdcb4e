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
  /**
   * This counts the lost probes, but at most two per round of 33, because one hiccup of a host can lose a whole round.
   */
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
 * A link is called bad only after this many lost probes. The loss rate is then known to within a sixth, and
 * bad-paths.ts can tell whether only some paths have it.
 */
const MIN_LOST_FOR_BAD = 40;
const MIN_EVENTS_FOR_BAD = 12;
/** A trial (a burst of test probes) also ends after this many losses if its loss rate is far below BAD_LOSS_RATIO. */
const SLIGHT_TRIAL_END_EVENTS = 10;
const MIN_SLIGHT_EVENTS = 5;
/** After this many losses, a running trial (a burst of test probes) can report a suspected fault. */
const SUSPECT_EVENTS = 4;
/**
 * A trial (a burst of test probes) starts with this many probes on a link without baseline loss. Each loss adds
 * PROBES_PER_EVENT.
 */
const INITIAL_TRIAL_PROBES = 1_024;
const PROBES_PER_EVENT = 2_500;
const MAX_TRIAL_PROBES = 12_000;
/** A baseline loss below this ratio counts as zero. */
const NEGLIGIBLE_RATIO = 0.0002;
/**
 * A lost probe starts a trial (a burst of test probes) if two losses so close together are less likely than this at the
 * link's baseline loss.
 */
const TRIAL_TRIGGER_PROBABILITY = 0.02;
/**
 * A slight loss is a fault only if it exceeds this many times the loss of the node's other links, with a p-value below
 * SLIGHT_SIGNIFICANCE.
 */
const SLIGHT_FACTOR = 2;
const SLIGHT_SIGNIFICANCE = 0.005;
/**
 * A CUSUM adds up the log-likelihood ratio that a fault's loss has fallen to a quarter. At the first threshold a burst
 * of probes starts to confirm that, and at the second the fault ends.
 */
const CUSUM_RECOVERY_SUSPECTED = 1.5;
const CUSUM_RECOVERY_PROVEN = 10;
/** The baseline counts are halved at this size, so that they reflect the last few hours. */
const MAX_BASELINE_PROBES = 40_000;

export class LinkLoss {
  /** These are the counts since the last fault began or ended, without the running trial (a burst of test probes). */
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

  /** These are the counts since the last fault began or ended, including the running trial (a burst of test probes). */
  get counts(): LossCounts {
    return sum([this.#baseline, this.#trial ?? noCounts()]);
  }

  get isOnTrial(): boolean {
    return this.#trial !== undefined;
  }

  /** The value is true while the running trial (a burst of test probes) needs more probes to decide. */
  get needsProbes(): boolean {
    const trial = this.#trial;
    if (trial === undefined || isBad(trial)) return false;
    if (trial.events >= SLIGHT_TRIAL_END_EVENTS && ratioOf(trial) < BAD_LOSS_RATIO / 2) return false;
    // Each loss extends the trial by this many probes. At the baseline loss rate, losses are too rare to keep it going.
    const perEvent = Math.min(PROBES_PER_EVENT, 0.5 / this.#baselineRatio());
    // A link without loss is the reference for the node's other links, so its trial is not capped.
    const maxProbes = trial.events === 0 ? Infinity : MAX_TRIAL_PROBES;
    return trial.sent < Math.min(maxProbes, trial.minProbes + perEvent * trial.events);
  }

  /**
   * This is the loss ratio of the running trial (a burst of test probes), or undefined while the baseline loss could
   * explain it.
   */
  get suspectedRatio(): number | undefined {
    const trial = this.#trial;
    if (trial === undefined || trial.events < SUSPECT_EVENTS) return undefined;
    return binomialTail(trial.events, trial.sent, 2 * this.#baselineRatio()) < 0.01 ? ratioOf(trial) : undefined;
  }

  /** The value is true if the loss fault seems to have ended. A burst of probes should then confirm that. */
  get mayBeOver(): boolean {
    return this.#fault !== undefined && this.#recovery.score > CUSUM_RECOVERY_SUSPECTED;
  }

  /** Counts `sent` probes, of which `lost` got no reply. A lost probe can start a trial (a burst of test probes). */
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

  /**
   * Ends the trial (a burst of test probes) early if it has shown a bad link, which needs no comparison with other
   * links.
   */
  concludeIfBad(): void {
    if (this.#trial !== undefined && isBad(this.#trial)) this.#beginFault(this.#trial, true);
  }

  /**
   * Ends the trial (a burst of test probes). `others` holds the counts of this node's other links, with which a slight
   * loss is compared.
   */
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
