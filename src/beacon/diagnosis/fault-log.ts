/**
 * What one end of a link finds wrong with it, since when and until when, by its newest probes. Pure.
 * docs/explain/measurements.md has the smallest fault that is named, and how fast.
 *
 * If most links of a node turn bad at once, the cause may be the node itself, or something that all have in common:
 * only after a minute is that a fault. If it is the node, the other ends do not wait.
 */
import { MAX_FAULTS } from "../records/link-codec.js";
import { isPast, type LinkFault } from "../records/record.js";
import { type DiscardedProbe, type LostProbe, median, type ReceivedProbe } from "../quality/statistics.js";
import { isSlow } from "./trouble.js";

/** Each probe once. */
export type CountedProbe = ReceivedProbe | DiscardedProbe | LostProbe;

export interface ProbedLink {
  /** The other node's name. */
  peer: string;
  /** The newest ones, in their order. */
  probes: readonly CountedProbe[];
  /** Its usual round trip, if that is known. */
  usualUs: number | undefined;
}

/** Fewer say nothing. */
const LEAST_PROBES = 20;
/** A slow link is then named within half a minute, with all that it takes to publish and read it. */
const RECENT_MS = 24_000;
/** No answer for so long, to so many probes at least. A restart takes less. */
const SILENT_MS = 12_000;
const SILENT_PROBES = 5;
/** Each lost probe counts as 1, and is forgotten over 100 answers. So three of 30 are loss, or six of 300. */
const FORGOTTEN = 0.01;
const LOSS = 2.7;
/** All answers since are less likely than that if as much gets lost as before. */
const STILL_LOSSY = 0.05;
/** Of a slow link, half of the recent answers are late. Of one that is good again, at most so many. */
const STILL_LATE = 1 / 4;
const COMMON_MS = 60_000;
/** A fault that comes back so soon is the same. */
export const PAUSE_MS = 120_000;
const DAY_MS = 86_400_000;

/** The last day's faults of one node's links. */
export class FaultLog {
  /** By peer. First what lasts, then what ended last. */
  readonly #faults: Map<string, readonly LinkFault[]>;
  /**
   * By peer: when it was judged last, and its best median, which stands in for the usual round trip while that is not
   * known.
   */
  readonly #links = new Map<string, { judgedMs: number; leastUs: number }>();

  constructor(before: Iterable<readonly [peer: string, faults: readonly LinkFault[]]> = []) {
    this.#faults = new Map(before);
  }

  of(peer: string): readonly LinkFault[] {
    return this.#faults.get(peer) ?? [];
  }

  /** `canJudge`: otherwise no fault begins. */
  judge(links: readonly ProbedLink[], nowMs: number, canJudge: boolean): void {
    const judged = links.map((link) => {
      const known = this.#known(link.peer, nowMs);
      const usualUs = this.#usualUs(link, known, nowMs);
      const found = faultsIn(link.probes, usualUs);
      const followed = known.map((fault) => follow(fault, link.probes, found));
      const isOpen = ({ what }: LinkFault): boolean =>
        followed.some((fault) => isLasting(fault) && fault.what === what);
      const newest = link.probes.findLast((probe) => isLost(probe) || (isTimed(probe) && isSlow(probe.rttUs, usualUs)));
      return {
        peer: link.peer,
        followed,
        begun: found.filter((fault) => !isOpen(fault)),
        badAtMs: newest?.sentAtMs ?? 0,
      };
    });
    const bad = judged.filter(({ followed, begun }) => begun.length > 0 || followed.some(isLasting)).length;
    const isCommon = bad > 1 && bad * 2 > links.length;
    for (const { peer, followed, begun, badAtMs } of judged) {
      const named = begun.filter(({ sinceMs }) => canJudge && (!isCommon || badAtMs - sinceMs >= COMMON_MS));
      const all = named.reduce(withFault, followed).sort((a, b) => endOf(b) - endOf(a));
      this.#faults.set(peer, all.slice(0, MAX_FAULTS));
    }
  }

  /** Of the last day. What lasted when a link was judged last, a while ago, ended then, as far as this node knows. */
  #known(peer: string, nowMs: number): LinkFault[] {
    const { judgedMs = nowMs } = this.#links.get(peer) ?? {};
    const ended = nowMs - judgedMs < PAUSE_MS ? {} : { untilMs: judgedMs };
    return this.of(peer)
      .map((fault) => ({ ...ended, ...fault }))
      .filter(({ sinceMs, untilMs = sinceMs }) => isPast(untilMs, nowMs))
      .filter(({ untilMs = nowMs }) => nowMs - untilMs < DAY_MS);
  }

  /** While a link is slow, for up to a day, its usual round trip is the one from before. */
  #usualUs({ peer, probes, usualUs }: ProbedLink, known: readonly LinkFault[], nowMs: number): number {
    const leastUs = Math.min(this.#links.get(peer)?.leastUs ?? Infinity, medianUs(newestAnswers(probes)) ?? Infinity);
    this.#links.set(peer, { judgedMs: nowMs, leastUs });
    const slow = known.find((fault) => fault.what === "slow" && isLasting(fault) && nowMs - fault.sinceMs < DAY_MS);
    return slow?.usualUs ?? usualUs ?? leastUs;
  }
}

function isLasting({ untilMs }: LinkFault): boolean {
  return untilMs === undefined;
}

function endOf({ untilMs }: LinkFault): number {
  return untilMs ?? Number.MAX_SAFE_INTEGER;
}

function withFault(known: readonly LinkFault[], begun: LinkFault): LinkFault[] {
  const same = known.find(({ what, untilMs = 0 }) => what === begun.what && begun.sinceMs - untilMs < PAUSE_MS);
  return [...known.filter((fault) => fault !== same), { ...begun, sinceMs: same?.sinceMs ?? begun.sinceMs }];
}

/** With its end, or at its worst. `found`: what is wrong now. */
function follow(fault: LinkFault, probes: readonly CountedProbe[], found: readonly LinkFault[]): LinkFault {
  if (!isLasting(fault)) return fault;
  const since = probes.filter(({ sentAtMs }) => sentAtMs >= fault.sinceMs);
  const end = { "no-answer": answered, loss: lossOver, slow: slownessOver }[fault.what](since, fault.usualUs);
  if (end !== undefined) return { ...fault, untilMs: end.sentAtMs };
  const now = found.find(({ what }) => what === fault.what);
  return now !== undefined && badness(now) > badness(fault) ? { ...now, sinceMs: fault.sinceMs } : fault;
}

/** Comparable between faults of one kind. */
function badness({ lossRatio = 0, rttUs = 0 }: LinkFault): number {
  return lossRatio + rttUs;
}

function faultsIn(probes: readonly CountedProbe[], usualUs: number): LinkFault[] {
  if (probes.length < LEAST_PROBES) return [];
  return [silenceIn(probes), lossIn(probes), slownessIn(probes, usualUs)].filter((fault) => fault !== undefined);
}

function silenceIn(probes: readonly CountedProbe[]): LinkFault | undefined {
  const run = probes.slice(1 + probes.findLastIndex((probe) => !isLost(probe)));
  const [first, last] = [run[0], run.at(-1)];
  if (first === undefined || last === undefined || run.length < SILENT_PROBES) return undefined;
  const { sentAtMs: sinceMs } = first;
  return last.sentAtMs - sinceMs < SILENT_MS ? undefined : { what: "no-answer", sinceMs, lossRatio: 1 };
}

/** The first answer after the silence. */
function answered(probes: readonly CountedProbe[]): CountedProbe | undefined {
  return turn(probes, (probe) => (isLost(probe) ? -1 : 1)).from[0];
}

/** Of an interruption two probes count: by itself it is no loss, however long it is. */
function lossIn(probes: readonly CountedProbe[]): LinkFault | undefined {
  const isThird = (i: number): boolean => i >= 2 && probes.slice(i - 2, i).every(isLost);
  const { from, sum } = turn(probes, (probe, i) => (!isLost(probe) ? -FORGOTTEN : isThird(i) ? 0 : 1));
  const [first] = from;
  if (first === undefined || sum < LOSS || lossOver(from) !== undefined) return undefined;
  const lossRatio = from.filter(isLost).length / Math.max(from.length, recentCount(probes));
  return { what: "loss", sinceMs: first.sentAtMs, lossRatio };
}

function lossOver(probes: readonly CountedProbe[]): CountedProbe | undefined {
  const good = probes.slice(1 + probes.findLastIndex(isLost));
  const lossRatio = (probes.filter(isLost).length + 1) / (probes.length - good.length + 1);
  return good.length >= recentCount(probes) && (1 - lossRatio) ** good.length < STILL_LOSSY ? good[0] : undefined;
}

function slownessIn(probes: readonly CountedProbe[], usualUs: number): LinkFault | undefined {
  const rttUs = medianUs(newestAnswers(probes));
  if (rttUs === undefined || !isSlow(rttUs, usualUs)) return undefined;
  const [first] = turn(probes.filter(isTimed), (answer) => (isSlow(answer.rttUs, usualUs) ? 1 : -1)).from;
  return first && { what: "slow", sinceMs: first.sentAtMs, rttUs, usualUs };
}

function slownessOver(probes: readonly CountedProbe[], usualUs = 0): CountedProbe | undefined {
  const answers = newestAnswers(probes);
  const late = answers.filter(({ rttUs }) => isSlow(rttUs, usualUs));
  if (answers.length < LEAST_PROBES || late.length > answers.length * STILL_LATE) return undefined;
  return turn(answers, ({ rttUs }) => (isSlow(rttUs, usualUs) ? -1 : 1)).from[0];
}

function isLost({ outcome }: CountedProbe): boolean {
  return outcome === "lost";
}

function isTimed(probe: CountedProbe): probe is ReceivedProbe {
  return probe.outcome === "received";
}

/** How many were sent in the last `RECENT_MS`. */
function recentCount(probes: readonly CountedProbe[]): number {
  const fromMs = (probes.at(-1)?.sentAtMs ?? 0) - RECENT_MS;
  return Math.max(LEAST_PROBES, probes.filter(({ sentAtMs }) => sentAtMs > fromMs).length);
}

function newestAnswers(probes: readonly CountedProbe[]): ReceivedProbe[] {
  return probes.filter(isTimed).slice(-recentCount(probes));
}

function medianUs(answers: readonly ReceivedProbe[]): number | undefined {
  return answers.length < LEAST_PROBES ? undefined : median(answers.map(({ rttUs }) => rttUs));
}

/** The newest stretch that speaks most for a change, and how much. */
function turn<P>(probes: readonly P[], weightOf: (probe: P, i: number) => number): { from: readonly P[]; sum: number } {
  let [sum, most, start] = [0, 0, probes.length];
  for (let i = probes.length - 1; i >= 0; i -= 1) {
    sum += weightOf(probes[i] as P, i);
    if (sum > most) [most, start] = [sum, i];
  }
  return { from: probes.slice(start), sum: most };
}
