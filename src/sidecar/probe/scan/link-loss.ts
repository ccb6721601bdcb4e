/**
 * The loss of one link, from its steady probes and its scans together. It says when a burst of probes is needed, and
 * what the burst has shown. It sends nothing itself.
 *
 *   usual ──a loss that its usual rate does not explain──▶ trial ──0.75 % or more──────────▶ loss
 *     ▲                                                      │  └──less, but more than the ─▶ slight-loss
 *     ├──────────────────────chance──────────────────────────┘     host's other links            │
 *     └───────────────────────────── enough probes without that loss (CUSUM) ◀───────────────────┘
 */
import { binomialTail } from "../../../beacon/diagnosis/binomial.js";
import type { LinkFault } from "../../../beacon/records/record.js";

export interface LossCounts {
  sent: number;
  lost: number;
  /** The lost probes, but at most two of a round: one hiccup of a host can take a whole round. */
  events: number;
}

interface Trial extends LossCounts {
  sinceMs: number;
  /** It has at least so many probes, also if none is lost. */
  minProbes: number;
}

/** A link with this loss is bad. It lies between 1 %, which must be bad, and 0.3 %, which must never be. */
const BAD_LOSS_RATIO = 0.0075;
/** With so many lost probes, a loss is known within a sixth, and bad-paths.ts can tell where it is. */
const ENOUGH_LOST = 40;
const ENOUGH_EVENTS = 12;
/** A trial also ends with so many events if its loss is far from bad. */
const ENOUGH_SLIGHT_EVENTS = 10;
const MIN_SLIGHT_EVENTS = 5;
/** After so many events, a trial suggests a fault. */
const SUSPECT_EVENTS = 4;
/** On a link without usual loss, a trial begins with so many probes, and each loss lengthens it by so many. */
const FIRST_PROBES = 1_024;
const PROBES_PER_EVENT = 2_500;
const MAX_TRIAL_PROBES = 12_000;
/** A usual loss below this explains no lost probe. */
const NEGLIGIBLE_RATIO = 0.0002;
/** A loss begins a trial if it follows the one before it so soon with less than this probability. */
const TRIGGER_CHANCE = 0.02;
/** A slight loss must be so many times that of the host's other links, with this significance. */
const SLIGHT_FACTOR = 2;
const SLIGHT_SIGNIFICANCE = 0.005;
/** The CUSUM's log-likelihood ratio for a quarter of the loss: from the first value on a burst checks it. */
const RECOVERY_SUSPECTED = 1.5;
const RECOVERY_PROVEN = 10;
/** The usual counts are halved at this size, so that they are of the last hours. */
const MAX_USUAL_PROBES = 40_000;

export class LinkLoss {
  /** Since the last change, without the trial. */
  #usual = noCounts();
  #trial: Trial | undefined;
  #fault: { sinceMs: number; isBad: boolean } | undefined;
  #recovery = { score: 0, counts: noCounts() };
  #probesSinceEvent = Infinity;

  get fault(): LinkFault | undefined {
    if (this.#fault === undefined) return undefined;
    const { sinceMs, isBad } = this.#fault;
    return { what: isBad ? "loss" : "slight-loss", sinceMs, lossRatio: ratioOf(this.#usual) };
  }

  /** All probes since the last change. */
  get counts(): LossCounts {
    return sum([this.#usual, this.#trial ?? noCounts()]);
  }

  get isOnTrial(): boolean {
    return this.#trial !== undefined;
  }

  /** Whether the trial needs more probes. */
  get needsProbes(): boolean {
    const trial = this.#trial;
    if (trial === undefined || isBad(trial)) return false;
    if (trial.events >= ENOUGH_SLIGHT_EVENTS && ratioOf(trial) < BAD_LOSS_RATIO / 2) return false;
    // A link that loses no more than usually runs out of this allowance.
    const perEvent = Math.min(PROBES_PER_EVENT, 0.5 / this.#usualRatio());
    // A link without loss is the yardstick for the others, so it gets all the probes that a sweep asks for.
    const maxProbes = trial.events === 0 ? Infinity : MAX_TRIAL_PROBES;
    return trial.sent < Math.min(maxProbes, trial.minProbes + perEvent * trial.events);
  }

  /** The trial's loss, once it is unlikely to be the usual one. */
  get suspectedRatio(): number | undefined {
    const trial = this.#trial;
    if (trial === undefined || trial.events < SUSPECT_EVENTS) return undefined;
    return binomialTail(trial.events, trial.sent, 2 * this.#usualRatio()) < 0.01 ? ratioOf(trial) : undefined;
  }

  /** Whether the fault seems to be over, so that a burst should check that. */
  get mayBeOver(): boolean {
    return this.#fault !== undefined && this.#recovery.score > RECOVERY_SUSPECTED;
  }

  /** Counts a round, or a single probe. A loss can begin a trial. */
  add(sent: number, lost: number, atMs: number): void {
    const counts = { sent, lost, events: Math.min(lost, 2) };
    Object.assign(this.#trial ?? this.#usual, sum([this.#trial ?? this.#usual, counts]));
    const gap = lost > 1 ? sent / lost : this.#probesSinceEvent + sent;
    this.#probesSinceEvent = lost > 0 ? 0 : gap;
    const usualRatio = this.#usualRatio();
    if (lost > 0 && (usualRatio === 0 || gap * usualRatio < TRIGGER_CHANCE))
      this.beginTrial(Math.min(FIRST_PROBES, 1 / usualRatio), atMs);
    if (this.#usual.sent > MAX_USUAL_PROBES) this.#usual = halved(this.#usual);
    if (this.#fault !== undefined) this.#watchRecovery(counts);
  }

  beginTrial(minProbes: number, atMs: number): void {
    this.#trial ??= { sinceMs: atMs, minProbes, ...noCounts() };
    this.#trial.minProbes = Math.max(this.#trial.minProbes, minProbes);
  }

  /** Ends a trial that has shown a bad link. It needs no other link to compare with. */
  concludeIfBad(): void {
    if (this.#trial !== undefined && isBad(this.#trial)) this.#open(this.#trial, true);
  }

  /** Ends the trial. `others`: the counts of this host's other links. */
  conclude(others: readonly LossCounts[]): void {
    this.concludeIfBad();
    const trial = this.#trial;
    if (trial === undefined) return;
    if (this.#fault === undefined && standsOut(trial, others)) return this.#open(trial, false);
    this.#usual = this.counts;
    this.#trial = undefined;
  }

  /** Forgets the trial and the fault: their loss was that of some paths only. */
  reset(): void {
    this.#usual = noCounts();
    this.#trial = this.#fault = undefined;
  }

  #open({ sinceMs, sent, lost, events }: Trial, isBadLoss: boolean): void {
    this.#fault = { sinceMs: this.#fault?.sinceMs ?? sinceMs, isBad: isBadLoss };
    this.#usual = { sent, lost, events };
    this.#trial = undefined;
    this.#recovery = { score: 0, counts: noCounts() };
  }

  #watchRecovery(counts: LossCounts): void {
    const ratio = Math.min(0.9, ratioOf(this.#usual));
    const perReply = Math.log((1 - ratio / 4) / (1 - ratio));
    const score = this.#recovery.score + (counts.sent - counts.lost) * perReply - counts.lost * Math.log(4);
    this.#recovery =
      score > 0 ? { score, counts: sum([this.#recovery.counts, counts]) } : { score: 0, counts: noCounts() };
    if (score < RECOVERY_PROVEN) return;
    this.#usual = this.#recovery.counts;
    this.#trial = this.#fault = undefined;
  }

  /** A lower bound, so that a few lost probes do not become the usual loss. */
  #usualRatio(): number {
    const { sent, events } = this.#usual;
    const ratio = (events - 2 * Math.sqrt(events)) / Math.max(1, sent);
    return ratio < NEGLIGIBLE_RATIO ? 0 : ratio;
  }
}

function isBad(counts: LossCounts): boolean {
  return counts.lost >= ENOUGH_LOST && counts.events >= ENOUGH_EVENTS && ratioOf(counts) >= BAD_LOSS_RATIO;
}

/** Whether the link loses more than the better half of the others. A loss that all links have is the usual one. */
function standsOut(link: LossCounts, others: readonly LossCounts[]): boolean {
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
