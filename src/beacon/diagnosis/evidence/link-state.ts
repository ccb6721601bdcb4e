/** Says what one link shows about a sought fault: whether it has it, is known not to have it, or cannot tell. Pure. */
import { MIN_PROBES_TO_JUDGE_LINK } from "../../quality/peer-measurements.js";
import { percentile } from "../../quality/statistics.js";
import type { LinkFault, SignedLinkReport } from "../../records/record.js";
import { HEAVY_LOSS_RATIO, RECOVERED_LOSS_RATIO } from "../detect/loss.js";
import { MIN_INTERRUPTION_PROBES } from "../detect/loss-window.js";
import { FAULT_CLASSIFICATION, type FaultFigures, type FindingKind, type KindAndLevel, KINDS } from "../kinds.js";
import { type LinkIssue, withCurrentValues } from "../link-issue.js";
import { DETECTION_SPREAD_MS, type ReportedLink } from "./network.js";

/**
 *   faulty    The link has the fault.
 *   good      The link was tested for the fault, and does not have it, or has a far smaller one.
 *   unclear   The link may have the fault: it is being examined, has a somewhat smaller one, or has just recovered.
 *   untested  The link is too new to have shown the fault, or has not had the test for it.
 *   later     The link began after the moment in question, which lies in the past.
 *   masked    Another cause explains the link's state, so the link says nothing about this fault.
 */
export type LinkState = "faulty" | "good" | "unclear" | "untested" | "later" | "masked";

export interface Weight {
  state: LinkState;
  /** The link has a fault of about this kind and size, or has just had one, even if another cause explains it. */
  isAffected: boolean;
  /** That fault is so recent that other links may have it without having noticed. */
  isRecent: boolean;
}

type Fault = FaultFigures & KindAndLevel;

/** All links with a fault have signed it this long after its start. A scan repeats its tests every two minutes. */
const ONSET_MS = { probes: 90_000, baseline: 90_000, scan: 180_000 };
/** This time, divided by the loss ratio, is how long the last link needs to confirm the end of a loss. */
const LOSS_RECOVERY_MS = 10_000;
/**
 * A link is clearly less lossy than the faulty ones if its window has a third of their lost probes. Their windows need
 * minutes to show a sudden loss, so a tenth of their current estimate, which can be far too high, is enough too.
 */
const MILDER_FACTOR = { ofWindow: 3, ofEstimate: 10 };

/** The fault that the `faulty` links have at `atMs`. Without a kind, it is any bad fault. */
export class SoughtFault {
  readonly #kinds: ReadonlySet<FindingKind>;
  readonly #size: number;
  readonly #onsetMs: number;
  /** All links with the fault notice its start, and its end, within this time. */
  readonly #spreadMs: number;
  /** The first link got the fault at `#sinceMs`, and half of the links had it by `#medianSinceMs`. */
  readonly #sinceMs: number;
  readonly #medianSinceMs: number;
  /** A link without the fault loses at most this much in its reports' windows, and this much now. */
  #maxLoss: { window: number; present: number } | undefined;

  constructor(
    private readonly kind: FindingKind | undefined,
    private readonly faulty: ReadonlyMap<ReportedLink, LinkIssue>,
    private readonly atMs: number,
  ) {
    const startsMs = Float64Array.from(faulty.values(), ({ sinceMs = Infinity }) => sinceMs).sort();
    this.#sinceMs = startsMs[0] ?? Infinity;
    this.#medianSinceMs = startsMs[Math.floor(startsMs.length / 2)] ?? Infinity;
    this.#kinds = new Set(Array.from(faulty.values(), (fault) => fault.kind));
    this.#size = sizeQuantile(faulty.values(), 1 / 2);
    this.#onsetMs = ONSET_MS[kind === undefined ? "probes" : KINDS[kind].test];
    this.#spreadMs = spreadMsOf(kind, this.#size);
  }

  isRecent({ sinceMs = -Infinity }: LinkIssue): boolean {
    return sinceMs > this.atMs - this.#onsetMs;
  }

  /**
   * Weighs a link of `node` that is not among the faulty ones, and has these active faults. `isExplained` is true if an
   * earlier round has found the link's cause.
   */
  weigh(link: ReportedLink, node: string, faults: readonly LinkIssue[], isExplained: boolean): Weight {
    const { kind, atMs } = this;
    const similar = faults.find((fault) => this.#isSimilar(fault));
    const isRecent = similar !== undefined && this.isRecent(similar);
    // After a repair, links recover one by one. The first ones must not shift the blame to the nodes of the last ones.
    const ended = [...(link.fromA?.report.faults ?? []), ...(link.fromB?.report.faults ?? [])]
      .filter(({ untilMs = 0 }) => untilMs > Math.max(this.#sinceMs, atMs - this.#spreadMs) && untilMs <= atMs)
      .map(classify);
    const isAffected =
      similar !== undefined || ended.some((fault) => this.#isSimilar(fault)) || this.#losesAsMuch(link);
    const hides = (fault: KindAndLevel): boolean =>
      kind !== undefined && fault.level === "bad" && KINDS[kind].explainedBy.includes(fault.kind);
    const isHidden = faults.some(hides) || ended.some(hides);
    // A scan that passed before the link fell silent says nothing about its paths now.
    const isScanOutdated = kind === "some-paths" && !isAffected && faults.some(({ what }) => what === "no-answer");
    if (isExplained || isHidden || isScanOutdated) return { state: "masked", isAffected, isRecent };
    return { state: isAffected ? "unclear" : this.#stateWithoutFault(link, node), isAffected, isRecent };
  }

  /**
   * Returns whether this signed fault is of the sought kind and size, and was not seen to end. An outage does not count,
   * because it is the reason why its link is not seen.
   */
  isLeftOpenBy(fault: LinkFault): boolean {
    const { what, untilMs, isCutShort } = fault;
    const isOpen = untilMs === undefined || (isCutShort === true && untilMs > this.atMs - DETECTION_SPREAD_MS);
    return isOpen && what !== "no-answer" && this.#isSimilar(classify(fault));
  }

  #isSimilar(fault: Fault): boolean {
    if (!this.#kinds.has(fault.kind)) return false;
    return this.kind === undefined ? fault.level === "bad" : sizeOf(fault) * FAR_WORSE_FACTOR > this.#size;
  }

  /** Each link takes its own time to confirm a loss or its end, but the lost probes rise and fall on all together. */
  #losesAsMuch(link: ReportedLink): boolean {
    const { atMs } = this;
    if (!this.#kinds.has("loss") && this.kind !== "flapping") return false;
    const { window, present } = (this.#maxLoss ??= this.#findMaxLoss());
    const isAbove = (end: ReportedLink["fromA"]): boolean =>
      isCurrent(end, atMs) && (end.report.present?.lossRatio ?? 0) > present;
    return (
      (lostShareOf(link, atMs) > window && !this.#hadEarlierLoss(link)) || isAbove(link.fromA) || isAbove(link.fromB)
    );
  }

  /**
   * Returns whether the link's window has the lost probes of a loss that ended as this fault began, or before, as when a
   * bad cable is moved to another node. That holds only once the link has had the time to sign this fault too.
   */
  #hadEarlierLoss({ fromA, fromB }: ReportedLink): boolean {
    const noticedAtMs = this.#medianSinceMs + this.#spreadMs;
    const hasOne = ({ faults = [], startMs }: SignedLinkReport): boolean =>
      faults.some(({ what, untilMs = 0 }) => what === "loss" && untilMs > startMs && untilMs < noticedAtMs);
    return noticedAtMs < this.atMs && [fromA, fromB].some((end) => end !== undefined && hasOne(end.report));
  }

  #findMaxLoss(): { window: number; present: number } {
    // A heavy loss drops several probes in a row by chance, which looks like flapping until the loss is confirmed.
    if (this.kind === "flapping") return { window: Infinity, present: HEAVY_LOSS_RATIO };
    const lossy = [...this.faulty].filter(([, { kind }]) => kind === "loss");
    const ratio = sizeQuantile(
      lossy.map(([, fault]) => fault),
      1 / 2,
    );
    const lostShare = percentile(Float64Array.from(lossy, ([link]) => lostShareOf(link, this.atMs)).sort(), 1 / 2);
    return {
      window: Math.max(RECOVERED_LOSS_RATIO, lostShare / MILDER_FACTOR.ofWindow, ratio / MILDER_FACTOR.ofEstimate),
      present: Math.max(RECOVERED_LOSS_RATIO, ratio / FAR_WORSE_FACTOR),
    };
  }

  #stateWithoutFault({ a, fromA, fromB }: ReportedLink, node: string): LinkState {
    let state: LinkState = "later";
    for (const report of a.name === node ? [fromA?.report, fromB?.report] : [fromB?.report, fromA?.report]) {
      if (report === undefined || report.sent === 0 || (report.watchedSinceMs ?? 0) > this.atMs) continue;
      // A peer that scans all its links for a fault of its own casts no doubt on this node's scan.
      const hasPassedScan = state === "good" && this.kind !== undefined && KINDS[this.kind].test === "scan";
      if (!hasPassedScan && report.isUndecided === true && this.#mayBeInDoubt(report)) return "unclear";
      if (state !== "good") state = this.#couldShow(report) ? "good" : "untested";
    }
    return state;
  }

  /** Returns whether the doubt of an undecided link may be about this fault, rather than another one. */
  #mayBeInDoubt({ startMs, endMs, present }: SignedLinkReport): boolean {
    if (this.atMs < startMs) return true;
    if (this.kind === "slow") return (present?.rtt?.p50Us ?? Infinity) * FAR_WORSE_FACTOR > this.#size;
    return endMs - this.#medianSinceMs < Math.max(DETECTION_SPREAD_MS, this.#onsetMs);
  }

  #couldShow({ rtt, sent, scanned, watchedSinceMs = 0 }: SignedLinkReport): boolean {
    const { test, testMs = -Infinity } = this.kind === undefined ? {} : KINDS[this.kind];
    if (this.atMs - this.#medianSinceMs < testMs) return false;
    // A round trip cannot hide a delay that is longer, even on a link that has only just begun or restarted.
    if (test === "baseline" && (rtt?.p50Us ?? Infinity) * 2 < this.#size) return true;
    if (sent < MIN_PROBES_TO_JUDGE_LINK) return false;
    // A link that began during a delay takes it as usual.
    if (test === "baseline") return watchedSinceMs < this.#sinceMs;
    return test !== "scan" || scanned !== undefined;
  }
}

function spreadMsOf(kind: FindingKind | undefined, size: number): number {
  return Math.max(DETECTION_SPREAD_MS, kind === "loss" ? LOSS_RECOVERY_MS / size : 0);
}

/** Returns the time within which all links with such a fault confirm its end. */
export function recoverySpreadMs(fault: LinkIssue): number {
  return spreadMsOf(fault.kind, sizeOf(fault));
}

/** Returns whether the end has a report whose window includes the moment in question. */
function isCurrent(end: ReportedLink["fromA"], atMs: number): end is NonNullable<typeof end> {
  return end !== undefined && end.report.startMs <= atMs;
}

function classify(fault: LinkFault): Fault {
  return { lossRatio: 0, ...fault, ...FAULT_CLASSIFICATION[fault.what] };
}

/** Returns the share of the link's regular probes that were lost. */
function lostShareOf({ fromA, fromB }: ReportedLink, atMs: number): number {
  let [allSent, allLost] = [0, 0];
  for (const end of [fromA, fromB]) {
    if (!isCurrent(end, atMs)) continue;
    const { sent, received, longestBurst, present } = end.report;
    // An interruption is no loss, and only the current value leaves it out.
    const maxRatio = longestBurst >= MIN_INTERRUPTION_PROBES ? (present?.lossRatio ?? 0) : 1;
    allSent += sent;
    allLost += Math.min(sent - received, maxRatio * sent);
  }
  return allLost / Math.max(1, allSent);
}

/** A fault is far worse than another if it is this many times as large. Chance does not separate estimates so far. */
export const FAR_WORSE_FACTOR = 4;

export function sizeOf(fault: FaultFigures & { kind: FindingKind }): number {
  return KINDS[fault.kind].sizeOf?.(fault) ?? 1;
}

/** Returns the fault's size by one end's report alone. The link's own size is that of its worse end. */
export function reportedSizeOf(fault: LinkIssue, report: SignedLinkReport | undefined): number {
  const { kind, level } = fault;
  const own = report?.faults?.find(({ what, untilMs }) => !untilMs && FAULT_CLASSIFICATION[what].kind === kind);
  return sizeOf(own === undefined ? fault : withCurrentValues({ kind, level, ...own }, report?.present ?? {}));
}

/** Returns the value below which this share of the faults' sizes lie, or 0 if there is no fault. */
export function sizeQuantile(faults: Iterable<LinkIssue>, share: number): number {
  const sizes = Float64Array.from(faults, sizeOf).sort();
  return sizes.length === 0 ? 0 : percentile(sizes, share);
}
