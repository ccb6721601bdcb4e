/**
 * Explains the lost probes of one link. A flow is one source port, which switches keep on one path. Each explanation is
 * a model of loss that is fitted to the same probes, and the likeliest one wins. Pure.
 *
 *   no-loss     Every probe got a reply.
 *   silence     No probe got a reply, on any flow.
 *   even-loss   The loss ignores the flows. It is steady, or comes in bursts.
 *   bad-paths   A share of the flows loses more than the rest, as on a bad member of a bond or an ECMP group.
 *   new-flows   A flow loses probes only until its first reply, as behind a full connection table.
 *
 * A scan retries the flows that lose. That does not bias a likelihood ratio, so the comparison needs no control group.
 * To add a kind of loss, add its model to FLOW_MODELS.
 */
import { type LossCounts, lossRatioOf } from "../../../beacon/diagnosis/detect/loss-window.js";

export interface FlowProbe {
  /** Any value that identifies the flow. It is undefined for the regular probes, whose flow firewalls know already. */
  flow: unknown;
  isLost: boolean;
}

export type FlowExplanation =
  | { what: "no-loss" | "silence" | "even-loss" }
  /** `shareRatio` of the flows take a bad path, and lose `lossRatio` of their probes there. */
  | { what: "bad-paths"; shareRatio: number; lossRatio: number }
  /** The share of the new flows that lose their first probe. It is absent if none of them gets a reply. */
  | { what: "new-flows"; shareRatio?: number };

interface MarkedProbe extends FlowProbe {
  /** True if the probe's flow had not had a reply before it. */
  isOpening: boolean;
}

interface Flow extends LossCounts {
  opening: LossCounts;
}

interface Fit {
  explanation: FlowExplanation;
  logLikelihood: number;
}

/** The models in which the loss depends on the flow. Each returns undefined if the flows contradict it. */
const FLOW_MODELS: readonly ((flows: readonly Flow[]) => Fit | undefined)[] = [fitBadPaths, fitNewFlows];

/** A model of flows must beat even loss by this log-likelihood ratio, because it has more parameters. */
const MIN_LEAD_OVER_EVEN_LOSS = 6;
/** It must also beat the other models of flows by this log-likelihood ratio. */
const MIN_LEAD_OVER_RIVAL = 3;
/** If a run of flows without loss is less likely than this during the fault, it came before or after the fault. */
const MIN_CHANCE_OF_CLEAN_RUN = 1e-4;
/** The bursts that are tried: each loss ratio within a burst, with each mean length in probes. */
const BURSTS = { lossRatios: [0.1, 0.3, 0.6, 0.999], lengths: [3, 12, 50, 200] };
/** The shares of a link's lost probes that are tried as the steady loss between its bursts. */
const SHARES_BETWEEN_BURSTS = [0.01, 0.3];
/** The rounds of expectation maximization that fit bad paths. More of them hardly change the figures. */
const FITTING_ROUNDS = 20;

/** The probes must be in the order of sending. */
export function explainFlows(allProbes: readonly FlowProbe[]): FlowExplanation {
  if (allProbes.every(({ isLost }) => !isLost)) return { what: "no-loss" };
  if (allProbes.every(({ isLost }) => isLost)) return { what: "silence" };
  const probes = duringFault(markOpening(allProbes));
  const all = countsOf(probes);
  const flows = [...Map.groupBy(probes, ({ flow }) => flow).values()].map(flowOf);
  const fits = FLOW_MODELS.flatMap((fit) => fit(flows) ?? []);
  const [best, rival] = fits.sort((a, b) => b.logLikelihood - a.logLikelihood);
  const leadsBy = (lead: number, other = -Infinity): boolean =>
    best !== undefined && best.logLikelihood - other >= lead;
  const isClear =
    leadsBy(MIN_LEAD_OVER_RIVAL, rival?.logLikelihood) &&
    leadsBy(MIN_LEAD_OVER_EVEN_LOSS, logLikelihoodOf(all)) &&
    leadsBy(MIN_LEAD_OVER_EVEN_LOSS, fitBursts(probes, lossRatioOf(all)));
  return isClear && best !== undefined ? best.explanation : { what: "even-loss" };
}

function markOpening(probes: readonly FlowProbe[]): MarkedProbe[] {
  const answered = new Set<unknown>([undefined]);
  return probes.map(({ flow, isLost }) => {
    const isOpening = !answered.has(flow);
    if (!isLost) answered.add(flow);
    return { flow, isLost, isOpening };
  });
}

/** Leaves out the probes from before the fault's start and after its repair, because every model assumes a steady fault. */
function duringFault(probes: readonly MarkedProbe[]): readonly MarkedProbe[] {
  const flowsIn = (some: readonly FlowProbe[]): number => new Set(some.map(({ flow }) => flow)).size;
  const start = probes.findIndex(({ isLost }) => isLost);
  const end = probes.findLastIndex(({ isLost }) => isLost) + 1;
  const lossy = probes.slice(start, end);
  const cleanShare = 1 - flowsIn(lossy.filter(({ isLost }) => isLost)) / (flowsIn(lossy) + 1);
  const isOutside = (clean: readonly FlowProbe[]): boolean => cleanShare ** flowsIn(clean) < MIN_CHANCE_OF_CLEAN_RUN;
  return probes.slice(isOutside(probes.slice(0, start)) ? start : 0, isOutside(probes.slice(end)) ? end : undefined);
}

/** Fits a mixture of good and bad flows, each kind with a loss ratio of its own, by expectation maximization. */
function fitBadPaths(flows: readonly Flow[]): Fit | undefined {
  // The probability that each flow takes a bad path. The first guess is that those with a loss do.
  let weights: number[] = flows.map(({ lost }) => (lost > 0 ? 0.9 : 0.01));
  let fit: Fit | undefined;
  for (let round = 0; round < FITTING_ROUNDS; round += 1) {
    const shareRatio = sum(weights) / flows.length;
    const lossRatio = lossRatioOf(total(flows, (at) => weights[at] ?? 0));
    const goodLossRatio = lossRatioOf(total(flows, (at) => 1 - (weights[at] ?? 0)));
    if (lossRatio <= goodLossRatio) return undefined;
    let logLikelihood = 0;
    weights = flows.map((flow) => {
      const ifBad = Math.log(shareRatio) + logLikelihoodOf(flow, lossRatio);
      const ifGood = Math.log1p(-shareRatio) + logLikelihoodOf(flow, goodLossRatio);
      const either = Math.max(ifBad, ifGood) + Math.log1p(Math.exp(-Math.abs(ifBad - ifGood)));
      logLikelihood += either;
      return Math.exp(ifBad - either);
    });
    fit = { explanation: { what: "bad-paths", shareRatio, lossRatio }, logLikelihood };
  }
  return fit;
}

/** Fits one loss ratio to the probes that open a flow, and another to all later ones. */
function fitNewFlows(flows: readonly Flow[]): Fit | undefined {
  const all = total(flows);
  const opening = total(flows.map((flow) => flow.opening));
  const later = { sent: all.sent - opening.sent, lost: all.lost - opening.lost };
  const shareRatio = lossRatioOf(opening);
  if (shareRatio <= lossRatioOf(later)) return undefined;
  return {
    explanation: { what: "new-flows", ...(shareRatio < 1 && { shareRatio }) },
    logLikelihood: logLikelihoodOf(opening) + logLikelihoodOf(later),
  };
}

/**
 * Returns the best log-likelihood of a link that alternates between a good and a bad state (the Gilbert-Elliott model).
 * A scan tries one flow after another, so without this model a bad second would look like a few bad flows.
 */
function fitBursts(probes: readonly FlowProbe[], meanLossRatio: number): number {
  let best = -Infinity;
  for (const goodLossRatio of SHARES_BETWEEN_BURSTS.map((share) => share * meanLossRatio))
    for (const badLossRatio of BURSTS.lossRatios.filter((ratio) => ratio > meanLossRatio))
      for (const length of BURSTS.lengths) {
        const badShare = (meanLossRatio - goodLossRatio) / (badLossRatio - goodLossRatio);
        const [toGood, toBad] = [1 / length, Math.min(1, badShare / (1 - badShare) / length)];
        // The forward algorithm: `bad` is the probability that the next probe meets the bad state.
        let [bad, logLikelihood] = [badShare, 0];
        for (const { isLost } of probes) {
          const ifBad = bad * (isLost ? badLossRatio : 1 - badLossRatio);
          const ifGood = (1 - bad) * (isLost ? goodLossRatio : 1 - goodLossRatio);
          logLikelihood += Math.log(ifBad + ifGood);
          bad = (ifBad * (1 - toGood) + ifGood * toBad) / (ifBad + ifGood);
        }
        best = Math.max(best, logLikelihood);
      }
  return best;
}

function flowOf(probes: readonly MarkedProbe[]): Flow {
  return { ...countsOf(probes), opening: countsOf(probes.filter(({ isOpening }) => isOpening)) };
}

function countsOf(probes: readonly FlowProbe[]): LossCounts {
  return { sent: probes.length, lost: probes.filter(({ isLost }) => isLost).length };
}

function total(all: readonly LossCounts[], weightOf: (at: number) => number = () => 1): LossCounts {
  return {
    sent: sum(all.map(({ sent }, at) => sent * weightOf(at))),
    lost: sum(all.map(({ lost }, at) => lost * weightOf(at))),
  };
}

function sum(values: readonly number[]): number {
  return values.reduce((a, b) => a + b, 0);
}

/** Returns the log-likelihood of the counts at this loss ratio, which by default is their own. */
function logLikelihoodOf(counts: LossCounts, lossRatio = lossRatioOf(counts)): number {
  const { sent, lost } = counts;
  return (lost === 0 ? 0 : lost * Math.log(lossRatio)) + (lost === sent ? 0 : (sent - lost) * Math.log1p(-lossRatio));
}
