/**
 * Estimates the loss of one link from its steady probes and its scans. It decides when a burst of probes is needed and
 * what the burst has shown, but sends nothing itself.
 *
 * A loss that the link's baseline does not explain starts a trial. The trial finds the fault `loss` at 0.75 % or more,
 * and `slight-loss` below that if the link loses more than the node's other links. Otherwise the loss was chance. A
 * CUSUM ends the fault after enough probes without that loss. A trial can also run during a fault.
 */
import { binomialTail } from "../../../beacon/quality/binomial.js";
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
interface LossTrial extends LossCounts {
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
const MIN_LOST_PROBES_FOR_BAD_LINK = 40;
const MIN_LOSS_EVENTS_FOR_BAD_LINK = 12;
/** A trial (a burst of test probes) also ends after this many losses if its loss rate is far below BAD_LOSS_RATIO. */
const LOSSES_TO_END_LOW_LOSS_BURST = 10;
const MIN_LOSSES_FOR_SLIGHT_FAULT = 5;
/** After this many losses, a running trial (a burst of test probes) can report a suspected fault. */
const MIN_LOSSES_FOR_SUSPICION = 4;
/**
 * A trial (a burst of test probes) starts with this many probes on a link without baseline loss. Each loss adds
 * EXTRA_TRIAL_PROBES_PER_LOSS.
 */
const INITIAL_TRIAL_PROBES = 1_024;
const EXTRA_TRIAL_PROBES_PER_LOSS = 2_500;
const MAX_TRIAL_PROBES = 12_000;
/** A baseline loss below this ratio counts as zero. */
const NEGLIGIBLE_LOSS_RATIO = 0.0002;
/**
 * A lost probe starts a trial (a burst of test probes) if two losses so close together are less likely than this at the
 * link's baseline loss.
 */
const TRIAL_TRIGGER_PROBABILITY = 0.02;
/**
 * A slight loss is a fault only if it exceeds this many times the loss of the node's other links, with a p-value below
 * SLIGHT_LOSS_MAX_P_VALUE.
 */
const SLIGHT_LOSS_FACTOR_OVER_OTHERS = 2;
const SLIGHT_LOSS_MAX_P_VALUE = 0.005;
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
  #baseline = zeroCounts();
  #lossTrial: LossTrial | undefined;
  #fault: { sinceMs: number; isBad: boolean } | undefined;
  #recoveryCusum = { score: 0, counts: zeroCounts() };
  #probesSinceLastLoss = Infinity;

  get fault(): LinkFault | undefined {
    if (this.#fault === undefined) return undefined;
    const { sinceMs, isBad } = this.#fault;
    return { what: isBad ? "loss" : "slight-loss", sinceMs, lossRatio: lossRatioOf(this.#baseline) };
  }

  /** These are the counts since the last fault began or ended, including the running trial (a burst of test probes). */
  get counts(): LossCounts {
    return sum([this.#baseline, this.#lossTrial ?? zeroCounts()]);
  }

  get isMeasuringLoss(): boolean {
    return this.#lossTrial !== undefined;
  }

  /** The value is true while the running trial (a burst of test probes) needs more probes to decide. */
  get needsProbes(): boolean {
    const trial = this.#lossTrial;
    if (trial === undefined || isBad(trial)) return false;
    if (trial.events >= LOSSES_TO_END_LOW_LOSS_BURST && lossRatioOf(trial) < BAD_LOSS_RATIO / 2) return false;
    // Each loss extends the trial by this many probes. At the baseline loss rate, losses are too rare to keep it going.
    const perEvent = Math.min(EXTRA_TRIAL_PROBES_PER_LOSS, 0.5 / this.#baselineRatio());
    // A link without loss is the reference for the node's other links, so its trial is not capped.
    const maxProbes = trial.events === 0 ? Infinity : MAX_TRIAL_PROBES;
    return trial.sent < Math.min(maxProbes, trial.minProbes + perEvent * trial.events);
  }

  /**
   * This is the loss ratio of the running trial (a burst of test probes), or undefined while the baseline loss could
   * explain it.
   */
  get suspectedRatio(): number | undefined {
    const trial = this.#lossTrial;
    if (trial === undefined || trial.events < MIN_LOSSES_FOR_SUSPICION) return undefined;
    return binomialTail(trial.events, trial.sent, 2 * this.#baselineRatio()) < 0.01 ? lossRatioOf(trial) : undefined;
  }

  /** The value is true if the loss fault seems to have ended. A burst of probes should then confirm that. */
  get seemsRecovered(): boolean {
    return this.#fault !== undefined && this.#recoveryCusum.score > CUSUM_RECOVERY_SUSPECTED;
  }

  /** Counts `sent` probes, of which `lost` got no reply. A lost probe can start a trial (a burst of test probes). */
  add(sent: number, lost: number, atMs: number): void {
    const counts = { sent, lost, events: Math.min(lost, 2) };
    Object.assign(this.#lossTrial ?? this.#baseline, sum([this.#lossTrial ?? this.#baseline, counts]));
    const gap = lost > 1 ? sent / lost : this.#probesSinceLastLoss + sent;
    this.#probesSinceLastLoss = lost > 0 ? 0 : gap;
    const baselineRatio = this.#baselineRatio();
    if (lost > 0 && (baselineRatio === 0 || gap * baselineRatio < TRIAL_TRIGGER_PROBABILITY))
      this.beginTrial(Math.min(INITIAL_TRIAL_PROBES, 1 / baselineRatio), atMs);
    if (this.#baseline.sent > MAX_BASELINE_PROBES) this.#baseline = halveCounts(this.#baseline);
    if (this.#fault !== undefined) this.#updateRecoveryCusum(counts);
  }

  beginTrial(minProbes: number, atMs: number): void {
    this.#lossTrial ??= { sinceMs: atMs, minProbes, ...zeroCounts() };
    this.#lossTrial.minProbes = Math.max(this.#lossTrial.minProbes, minProbes);
  }

  /**
   * Ends the trial (a burst of test probes) early if it has shown a bad link, which needs no comparison with other
   * links.
   */
  endBurstIfLinkIsBad(): void {
    if (this.#lossTrial !== undefined && isBad(this.#lossTrial)) this.#beginFault(this.#lossTrial, true);
  }

  /**
   * Ends the trial (a burst of test probes). `others` holds the counts of this node's other links, with which a slight
   * loss is compared.
   */
  concludeTrial(others: readonly LossCounts[]): void {
    this.endBurstIfLinkIsBad();
    const trial = this.#lossTrial;
    if (trial === undefined) return;
    if (this.#fault === undefined && losesMoreThanOthers(trial, others)) return this.#beginFault(trial, false);
    this.#baseline = this.counts;
    this.#lossTrial = undefined;
  }

  /** Forgets the trial and the fault. The caller has found that the loss affects only some paths. */
  reset(): void {
    this.#baseline = zeroCounts();
    this.#lossTrial = this.#fault = undefined;
  }

  #beginFault({ sinceMs, sent, lost, events }: LossTrial, isBadLoss: boolean): void {
    this.#fault = { sinceMs: this.#fault?.sinceMs ?? sinceMs, isBad: isBadLoss };
    this.#baseline = { sent, lost, events };
    this.#lossTrial = undefined;
    this.#recoveryCusum = { score: 0, counts: zeroCounts() };
  }

  #updateRecoveryCusum(counts: LossCounts): void {
    const ratio = Math.min(0.9, lossRatioOf(this.#baseline));
    const perReply = Math.log((1 - ratio / 4) / (1 - ratio));
    const score = this.#recoveryCusum.score + (counts.sent - counts.lost) * perReply - counts.lost * Math.log(4);
    this.#recoveryCusum =
      score > 0 ? { score, counts: sum([this.#recoveryCusum.counts, counts]) } : { score: 0, counts: zeroCounts() };
    if (score < CUSUM_RECOVERY_PROVEN) return;
    this.#baseline = this.#recoveryCusum.counts;
    this.#lossTrial = this.#fault = undefined;
  }

  /** Returns a lower confidence bound of the baseline loss, so that a few lost probes do not become the baseline. */
  #baselineRatio(): number {
    const { sent, events } = this.#baseline;
    const ratio = (events - 2 * Math.sqrt(events)) / Math.max(1, sent);
    return ratio < NEGLIGIBLE_LOSS_RATIO ? 0 : ratio;
  }
}

function isBad(counts: LossCounts): boolean {
  return (
    counts.lost >= MIN_LOST_PROBES_FOR_BAD_LINK &&
    counts.events >= MIN_LOSS_EVENTS_FOR_BAD_LINK &&
    lossRatioOf(counts) >= BAD_LOSS_RATIO
  );
}

/**
 * Returns whether the link loses significantly more than the better half of the others. A loss that all links share is
 * no fault.
 */
function losesMoreThanOthers(link: LossCounts, others: readonly LossCounts[]): boolean {
  const ratios = others.map(lossRatioOf).sort((a, b) => a - b);
  const median = ratios[Math.floor((ratios.length - 1) / 2)] ?? 0;
  const better = sum(others.filter((other) => lossRatioOf(other) <= median));
  const share =
    (SLIGHT_LOSS_FACTOR_OVER_OTHERS * link.sent) / (SLIGHT_LOSS_FACTOR_OVER_OTHERS * link.sent + better.sent);
  const chance = binomialTail(link.events, link.events + Math.ceil(better.events), share);
  return link.events >= MIN_LOSSES_FOR_SLIGHT_FAULT && chance < SLIGHT_LOSS_MAX_P_VALUE;
}

function lossRatioOf({ sent, lost }: LossCounts): number {
  return lost / Math.max(1, sent);
}

function zeroCounts(): LossCounts {
  return { sent: 0, lost: 0, events: 0 };
}

function sum(all: readonly LossCounts[]): LossCounts {
  const total = zeroCounts();
  for (const { sent, lost, events } of all) {
    total.sent += sent;
    total.lost += lost;
    total.events += events;
  }
  return total;
}

function halveCounts({ sent, lost, events }: LossCounts): LossCounts {
  return { sent: sent / 2, lost: lost / 2, events: events / 2 };
}
