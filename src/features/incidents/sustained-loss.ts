/**
 * Gives each finding of loss a figure whose peak is worth keeping. The finding's own figure is the highest estimate of
 * any end of any of its links, and an estimate rests on a few probes after each change. The peak of that over a night
 * is several times the real loss. The figure here is the mean over the ends, and the median of that over time.
 */
import { FAULT_CLASSIFICATION } from "../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { RETURN_WINDOW_MS } from "../../beacon/incidents/incident.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { LinkView } from "../../beacon/quality/links.js";
import { median } from "../../beacon/quality/statistics.js";
import type { SignedLinkReport } from "../../beacon/records/record.js";
import { isAt } from "./locating.js";

/** These samples take two minutes, so a loss sets the figure once it has lasted for one. */
const WINDOW_SAMPLES = 24;
/** A node publishes its first estimate for up to 110 s, so a figure is early until later ones fill most of the window. */
const EARLY_SAMPLES = 40;
/** An estimate that is off by this factor is published again at once. If it has lasted, the loss really was as high. */
const REAL_FALL_FACTOR = 2;

/**
 * The first ends to name a loss overestimate it, so all ends count in the long run. At first the others are left out,
 * because their estimates still include the time before the fault.
 */
interface Sample {
  atMs: number;
  ofNamingEnds: number | undefined;
  ofAllEnds: number | undefined;
}

export class SustainedLoss {
  /** The window of a place outlasts its fault, so that a return does not begin with an early figure again. */
  readonly #samplesByPlace = new Map<string, readonly Sample[]>();

  /** Takes one sample, and returns the faults with their sustained loss. */
  update(faults: readonly Fault[], links: readonly LinkView[], nowMs: number): Fault[] {
    for (const [place, samples] of this.#samplesByPlace)
      if (samples.every(({ atMs }) => nowMs - atMs > RETURN_WINDOW_MS)) this.#samplesByPlace.delete(place);
    const lossy = links.filter((link) => reportsOf(link).some(namesLoss));
    const local = faults.flatMap(({ finding }) => (finding.kind === "loss" && isLocal(finding) ? finding : []));
    return faults.map((fault) => {
      const { finding } = fault;
      const { scope, level, nodes, sides, worst } = finding;
      if (worst?.kind !== "loss") return fault;
      // A node or a link with a loss of its own must not raise the figure of a boundary or of the cluster.
      const hasOtherCause = (link: LinkView): boolean => !isLocal(finding) && local.some((one) => isAt(one, link));
      const reports = lossy.filter((link) => isAt(finding, link) && !hasOtherCause(link)).flatMap(reportsOf);
      const place = JSON.stringify([scope, level, sides === undefined ? nodes.toSorted() : sides[0].label]);
      const sample = { atMs: nowMs, ofNamingEnds: lossOf(reports.filter(namesLoss)), ofAllEnds: lossOf(reports) };
      const samples = [...(this.#samplesByPlace.get(place) ?? []), sample].slice(-EARLY_SAMPLES);
      this.#samplesByPlace.set(place, samples);
      const { lossRatio, isEarly } = figureOf(samples);
      if (lossRatio === 0) return fault;
      return { ...fault, finding: { ...finding, worst: { ...withLoss(worst, lossRatio), isEarly } } };
    });
  }
}

function isLocal({ scope }: Fault["finding"]): boolean {
  return scope === "host" || scope === "link";
}

function figureOf(samples: readonly Sample[]): { lossRatio: number; isEarly: boolean } {
  const ends = samples.length < WINDOW_SAMPLES ? "ofNamingEnds" : "ofAllEnds";
  const lossIn = (window: readonly Sample[]): number => median(window.map((sample) => sample[ends])) ?? 0;
  const [first, last] = [lossIn(samples.slice(0, WINDOW_SAMPLES)), lossIn(samples.slice(-WINDOW_SAMPLES))];
  return first > REAL_FALL_FACTOR * last
    ? { lossRatio: first, isEarly: false }
    : { lossRatio: last, isEarly: samples.length < EARLY_SAMPLES };
}

function reportsOf({ fromA, fromB }: LinkView): SignedLinkReport[] {
  return [fromA, fromB].flatMap((end) => end?.report ?? []);
}

function namesLoss({ faults = [] }: SignedLinkReport): boolean {
  return faults.some(({ what, untilMs }) => untilMs === undefined && FAULT_CLASSIFICATION[what].kind === "loss");
}

function lossOf(reports: readonly SignedLinkReport[]): number | undefined {
  const ratios = reports.flatMap(({ present }) => present?.lossRatio ?? []);
  return ratios.length === 0 ? undefined : ratios.reduce((sum, ratio) => sum + ratio) / ratios.length;
}

/** The two directions keep their shares of the loss. */
function withLoss(issue: LinkIssue, lossRatio: number): LinkIssue {
  const scaled = (ratio?: number) => ratio && Math.min(lossRatio, (ratio * lossRatio) / issue.lossRatio);
  return omitUndefined({
    ...issue,
    lossRatio,
    oneWayLossRatio: scaled(issue.oneWayLossRatio),
    forwardLossRatio: scaled(issue.forwardLossRatio),
    backwardLossRatio: scaled(issue.backwardLossRatio),
  });
}
