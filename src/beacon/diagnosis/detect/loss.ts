/**
 * Decides from a link's counts of lost probes (loss-window.ts) whether it has a loss fault. Scanned links, links that
 * have only regular probes, and `probe --scan` are all judged here. Pure.
 *
 * Every fault has the same hysteresis: it begins when the evidence is beyond chance, and lasts while the estimate
 * itself stays above the limit.
 */
import { binomialTail } from "../../quality/binomial.js";
import type { FaultCode, LinkFault, ScanCoverage } from "../../records/record.js";
import { evidenceOfMoreLoss, InterruptionFilter, type LossCounts, lossRatioOf, LossWindow } from "./loss-window.js";
import { type CountedProbe, isLost, MIN_PROBES } from "./probes.js";

/**
 * A scan tests a link with extra probes: from many source ports, with large packets and with TCP. This is what a link's
 * scan shows now.
 */
export interface ScanResult {
  /** Present while the link or some of its paths are dead. */
  ports?: FlowPorts;
  faults: readonly LinkFault[];
  /** Absent until a scan has succeeded. */
  coverage?: ScanCoverage;
  /** The small probes, both regular and of the scan, since the link's loss rate last changed. */
  counts?: LossCounts;
  /** The number of tests that have passed since the scan began at `sinceMs`. */
  passed?: { sinceMs: number; probes: number; flows: number; largeProbes: number; handshakes: number };
  /** For small probes, large ones and TCP, the time of the first test that passed after the last failure. */
  passingSinceMs?: Record<"probes" | "largeProbes" | "handshakes", number | undefined>;
  /** The scan has found these faults since it began, including those that have ended. */
  found?: readonly FaultCode[];
  /** The time of the newest probe that got a reply, on any flow. */
  repliedAtMs?: number;
  /** The last time at which another flow was seen to work, while the regular probes were lost. */
  otherFlowWorkedAtMs?: number;
  /** True if a TCP handshake succeeded although no probe got a reply. */
  tcpPasses: boolean;
  /** True while the scan has seen signs of a fault that it can neither name nor dismiss yet. */
  isInDoubt?: boolean;
  /** True while this link awaits its verdict, and another link of this node has a fault. */
  isUndecided?: true;
}

/** A new scan of a link continues from these counts of an earlier one, and from the loss fault that they showed. */
export interface EarlierLoss extends LossCounts {
  /** The lost probes count as sent at this time. */
  sinceMs: number;
  fault?: LinkFault;
}

/** The source ports of recent flows on which all probes or none got a reply, oldest first. */
export type FlowPorts = readonly { port: number; passes: boolean; atMs: number }[];

/** A link with this loss is bad. TCP's throughput suffers at 1 %, while 0.3 % is common on the internet. */
export const BAD_LINK_LOSS_RATIO = 0.0075;
/** A bad link must lose significantly more than this, so that a healthy network never seems bad by chance. */
const MAX_HEALTHY_LOSS_RATIO = 0.004;
/** A bad link stays bad down to this loss. */
export const RECOVERED_LOSS_RATIO = 0.006;
/** Below this loss, enough probes in a row for an outage are lost by chance less than once a month. */
export const HEAVY_LOSS_RATIO = 0.05;
/** Links are judged every second, so chance must be very unlikely. */
const MAX_P_VALUE = 1e-6;
/** Without scans there are few probes, and a stricter test would miss a loss of 2 %. */
const UNSCANNED_MAX_P_VALUE = 1e-3;
export const MIN_UNSCANNED_LOSS_RATIO = 0.02;
/** Loss on an unscanned link has ended if the current run of replies would be less likely than this at its rate. */
const UNSCANNED_END_P_VALUE = 0.05;
/** No loss fault rests on fewer lost probes. */
export const MIN_LOSSES_FOR_FAULT = 5;
/** A slight loss is this many times the usual loss of the node's links, with this log-likelihood ratio. */
const SLIGHT_LOSS_FACTOR = 2;
const EVIDENCE_FOR_SLIGHT_LOSS = 6;
/** In fewer probes, a healthy network with 0.3 % loss can seem to have none. */
export const MIN_PROBES_FOR_USUAL_LOSS = 1_500;
/** A link counts towards the usual loss, unless its own loss is this unlikely at the rate of the better links. */
const OUTLIER_P_VALUE = 0.01;

/** Returns whether the counts exceed `ratio`: significantly, or just by their estimate if they did so before. */
export function exceedsLoss(counts: LossCounts, ratio: number, didBefore: boolean, maxPValue = MAX_P_VALUE): boolean {
  if (lossRatioOf(counts) <= ratio) return false;
  return didBefore || binomialTail(counts.lost, counts.sent, ratio) < maxPValue;
}

function isBad(counts: LossCounts, wasBad: boolean, maxPValue?: number): boolean {
  const limit = wasBad ? RECOVERED_LOSS_RATIO : BAD_LINK_LOSS_RATIO;
  return lossRatioOf(counts) >= limit && exceedsLoss(counts, MAX_HEALTHY_LOSS_RATIO, wasBad, maxPValue);
}

/**
 * Returns the loss fault that the counts show. `usual` comes from `usualLossOf`, and `before` is the previous result. A
 * slight loss that all links share is no fault.
 */
export function judgeLoss(counts: LossCounts, usual: LossCounts, before?: string): "loss" | "slight-loss" | undefined {
  if (before === undefined && counts.lost < MIN_LOSSES_FOR_FAULT) return undefined;
  if (isBad(counts, before === "loss")) return "loss";
  if (before === undefined && usual.sent < MIN_PROBES_FOR_USUAL_LOSS) return undefined;
  const evidence = evidenceOfMoreLoss(counts, usual);
  const isSlight =
    evidence >= (before === undefined ? EVIDENCE_FOR_SLIGHT_LOSS : EVIDENCE_FOR_SLIGHT_LOSS / 2) &&
    exceedsLoss(counts, SLIGHT_LOSS_FACTOR * lossRatioOf(usual), before !== undefined);
  return isSlight ? "slight-loss" : undefined;
}

/** Adds up the counts of a node's links, without those that lose clearly more than the better half. */
export function usualLossOf(links: readonly LossCounts[]): LossCounts {
  const sum = (all: readonly LossCounts[]): LossCounts => ({
    sent: all.reduce((total, { sent }) => total + sent, 0),
    lost: all.reduce((total, { lost }) => total + lost, 0),
  });
  const sorted = links.toSorted((a, b) => lossRatioOf(a) - lossRatioOf(b));
  const better = sum(sorted.slice(0, Math.ceil(links.length / 2)));
  const ratio = (better.lost + 1) / (better.sent + 1);
  return sum(links.filter(({ sent, lost }) => binomialTail(lost, sent, ratio) >= OUTLIER_P_VALUE));
}

/** Returns the smallest loss ratio that this many probes show as a bad link in at least half of all cases. */
export function smallestVisibleLoss(sent: number): number {
  let lost = MIN_LOSSES_FOR_FAULT;
  while (lost < sent && !isBad({ sent, lost }, false)) lost += 1;
  return Math.min(1, lost / sent);
}

/**
 * Returns whether a fault from before the scan began, as after a restart, may continue although the scan does not show
 * it. It has ended once it would very likely have failed a test that has passed, unless the scan has a doubt that fits.
 * Once the scan has found the fault itself, the scan also says when it ends.
 */
export function mayContinue(
  fault: LinkFault,
  scan: Pick<ScanResult, "passed" | "found" | "counts" | "isInDoubt">,
): boolean {
  const { what, sinceMs, lossRatio = 1, shareRatio = 1 } = fault;
  if (scan.passed === undefined || sinceMs >= scan.passed.sinceMs || scan.found?.includes(what)) return false;
  const { probes, flows, largeProbes, handshakes } = scan.passed;
  const passed = { "large-packets": largeProbes, tcp: handshakes, loss: probes, "slight-loss": probes };
  const count = what in passed ? passed[what as keyof typeof passed] : flows;
  // The signed ratio of a loss is its worst value, so the link might lose less by now.
  const failing = Math.max(0.001, what === "loss" ? lossRatio / 2 : lossRatio * shareRatio);
  const fits = fault.lossRatio === undefined || scan.counts === undefined || lossRatioOf(scan.counts) > failing / 4;
  return (scan.isInDoubt === true && fits) || (1 - failing) ** count >= OUTLIER_P_VALUE;
}

/** Counts regular probes since their loss rate last changed. */
export function lossWindowOf(probes: readonly CountedProbe[]): LossWindow {
  const window = new LossWindow(Infinity);
  const filter = new InterruptionFilter(window);
  for (const probe of probes) filter.add(isLost(probe), probe.sentAtMs);
  window.followChange();
  return window;
}

/** Detects loss on a link that is not scanned. No examination can follow a suspicion, so a recent part may decide. */
export function detectLoss(probes: readonly CountedProbe[]): LinkFault | undefined {
  for (const { sent, lost, sinceMs } of lossWindowOf(probes).tails()) {
    const counts = { lost, sent: Math.max(MIN_PROBES, sent) };
    if (!isBad(counts, false, UNSCANNED_MAX_P_VALUE)) continue;
    const fault = { what: "loss", sinceMs, lossRatio: lossRatioOf(counts) } as const;
    return firstProbeAfterLoss(probes, fault) === undefined ? fault : undefined;
  }
  return undefined;
}

/** Returns the first probe after the loss of a link that is not scanned, or undefined if the loss continues. */
export function firstProbeAfterLoss(probes: readonly CountedProbe[], loss: LinkFault): CountedProbe | undefined {
  const since = probes.filter(({ sentAtMs }) => sentAtMs >= loss.sinceMs);
  const end = 1 + since.findLastIndex(isLost);
  const good = since.slice(end);
  // After a restart the lost probes are unknown, so the fault's own rate applies.
  const ratio = end < MIN_PROBES ? (loss.lossRatio ?? 0) : lossRatioOf(lossWindowOf(since.slice(0, end + 1)));
  const chance = (1 - Math.max(ratio, MIN_UNSCANNED_LOSS_RATIO)) ** good.length;
  return good.length >= MIN_PROBES && chance < UNSCANNED_END_P_VALUE ? good[0] : undefined;
}
