/**
 * Tells whether a link drops a share of its new flows and nothing else, as a nearly full connection table does. Such a
 * firewall drops packets only until a flow has had its first reply. Pure.
 *
 *                  first probes   after a reply   after a loss and a reply
 *   new flows      lost           pass            pass
 *   plain loss     lost           lost            lost
 *   lossy paths    lost           lost            lost more often
 *   dead paths     lost           pass            (no such flow)
 */
import {
  EVIDENCE_FOR_DOUBT,
  evidenceOfMoreLoss,
  type LossCounts,
  lossRatioOf,
} from "../../../beacon/diagnosis/detect/loss-window.js";
import { SETTLING_MS } from "./rate-limit-guard.js";

/** What a probe's flow has had before it: nothing, only losses, only replies, or both. */
export type FlowHistory = "fresh" | "unanswered" | "answered" | "recovered";

interface FlowProbe {
  history: FlowHistory;
  isLost: boolean;
  isFast: boolean;
  atMs: number;
}

/** These probes have about 200 flows. All groups are counted over the same time. */
const WINDOW_PROBES = 1_000;
/** A smaller share cannot be told from loss within the window. */
const MIN_SHARE = 0.1;
/** First probes must lose this many times as much as those of answered flows. */
const LOSS_FACTOR = { begin: 5, end: 2 };
/** The log-likelihood ratios of the first probes against all flows with a reply, and against the recovered ones. */
const EVIDENCE_FOR_FAULT = { answered: 12, recovered: 5 };
/** The repair of a dead path lets one or two flows recover. */
const MIN_RECOVERED_FLOWS = 3;
/** The counting begins with a lost first probe, and ends after this many flows in a row have passed. */
const PASSED_FLOWS_TO_FORGET = 60;

export class NewFlows {
  /** The share of the first probes that were lost, up to the last such loss. */
  shareRatio = 0;
  #probes: (FlowProbe & { isAtSlowPace: boolean })[] = [];
  #fastAtMs = -Infinity;
  #counts = noCounts();
  #passedInRow = 0;

  /** When the oldest lost first probe of the window was sent. */
  get sinceMs(): number | undefined {
    return this.#probes.find(({ history, isLost }) => history === "fresh" && isLost)?.atMs;
  }

  /** True if the losses so far look like those of new flows, or of dead paths. */
  get isSuspected(): boolean {
    return this.#evidence(LOSS_FACTOR.begin) >= EVIDENCE_FOR_DOUBT && this.shareRatio >= MIN_SHARE;
  }

  /** While `isSuspected`, the number of first probes that were lost at the slow pace. Otherwise 0. */
  get slowPaceLosses(): number {
    if (!this.isSuspected) return 0;
    return this.#probes.filter(({ history, isLost, isAtSlowPace }) => history === "fresh" && isLost && isAtSlowPace)
      .length;
  }

  get isProven(): boolean {
    const { fresh, unanswered, recovered } = this.#counts;
    return (
      this.shareRatio >= MIN_SHARE &&
      this.#evidence(LOSS_FACTOR.begin) >= EVIDENCE_FOR_FAULT.answered &&
      unanswered.sent - unanswered.lost >= MIN_RECOVERED_FLOWS &&
      evidenceOfMoreLoss(fresh, recovered) >= EVIDENCE_FOR_FAULT.recovered
    );
  }

  /** True if the flows with a reply lose nearly as much, or the window has no lost first probe left. */
  get isRefuted(): boolean {
    return this.#evidence(LOSS_FACTOR.end) === 0;
  }

  /** While `isFault` is true, the counting goes on however many flows pass. */
  add(probe: FlowProbe, isFault: boolean): void {
    const { history, isLost, isFast, atMs } = probe;
    if (isFast) this.#fastAtMs = atMs;
    const isFirst = history === "fresh";
    if (this.#probes.length === 0 && !(isFirst && isLost)) return;
    this.#count(probe, 1);
    if (this.#probes.push({ ...probe, isAtSlowPace: atMs - this.#fastAtMs > SETTLING_MS }) > WINDOW_PROBES)
      for (const oldest of this.#probes.splice(0, 1)) this.#count(oldest, -1);
    if (isFirst) this.#passedInRow = isLost ? 0 : this.#passedInRow + 1;
    if (isFirst && isLost) this.shareRatio = lossRatioOf(this.#counts.fresh);
    if (this.#passedInRow >= PASSED_FLOWS_TO_FORGET && !isFault) this.clear();
  }

  clear(): void {
    this.#probes = [];
    this.#counts = noCounts();
  }

  #count({ history, isLost }: FlowProbe, step: 1 | -1): void {
    this.#counts[history].sent += step;
    if (isLost) this.#counts[history].lost += step;
  }

  /** Returns 0 unless the first probes lose more than `factor` times as much as those of flows with a reply. */
  #evidence(factor: number): number {
    const { fresh, answered, recovered } = this.#counts;
    const known = { sent: answered.sent + recovered.sent, lost: answered.lost + recovered.lost };
    // One loss is no evidence, because the counting began with it.
    if (fresh.lost < 2 || lossRatioOf(fresh) <= factor * lossRatioOf(known)) return 0;
    return evidenceOfMoreLoss({ sent: fresh.sent - 1, lost: fresh.lost - 1 }, known);
  }
}

function noCounts(): Record<FlowHistory, LossCounts> {
  const none = () => ({ sent: 0, lost: 0 });
  return { fresh: none(), unanswered: none(), answered: none(), recovered: none() };
}
