/** Which links are bad, and how: the same for the page, the commands and the alerts. Pure. */
import { LINK_FAULTS } from "../records/record.js";
import { isAccusation } from "../quality/join.js";
import type { LinkNode, LinkView } from "../quality/links.js";

/** The worst first. */
export const TROUBLES = [...LINK_FAULTS, "disputed"] as const;

export interface Trouble {
  what: (typeof TROUBLES)[number];
  /** The direction that is worse. If it is not known: the end that probes first. */
  from: LinkNode;
  to: LinkNode;
  /** 0..1. */
  lossRatio: number;
  rttUs?: number;
  /** Of a slow link. */
  usualUs?: number;
  /** Unix milliseconds. Absent if neither end signs it. */
  sinceMs?: number;
}

/** TCP needs about twice as long for a transfer with this loss. */
const LOSS_RATIO = 0.02;
/** A round trip is slow if it takes so many times as long as usually, and so much longer that people notice. */
const SLOW_FACTOR = 2;
const SLOW_US = 10_000;

export function isLossy(lossRatio: number): boolean {
  return lossRatio >= LOSS_RATIO;
}

export function isSlow(rttUs: number, usualUs: number): boolean {
  return rttUs >= SLOW_FACTOR * usualUs && rttUs - usualUs >= SLOW_US;
}

/**
 * By what its ends sign of their last half minute; if both are of an earlier release, by the values of five minutes.
 * `usualUs`: the link's usual round trip. Undefined: unknown. `badAfterMs`: loss and slowness that ended later count as if
 * they lasted, since they come and go. Silence is over with the first answer, such as after a restart.
 */
export function troubleOf(link: LinkView, usualUs?: number, badAfterMs = Infinity): Trouble | undefined {
  const { a, b, rtt, lossRatio = 0, aToBLossRatio = 0, bToALossRatio = 0, probedBy } = link;
  if (probedBy === undefined) return undefined;
  const isBack = aToBLossRatio === bToALossRatio ? probedBy === "b" : bToALossRatio > aToBLossRatio;
  const ends = isBack ? { from: b, to: a } : { from: a, to: b };
  const found = { ...ends, lossRatio, ...(rtt === undefined ? {} : { rttUs: rtt.p50Us }) };
  const signed = [link.fromA, link.fromB].flatMap((end) => (end?.half.faults === undefined ? [] : [end.half.faults]));
  const [worst] = signed
    .flat()
    .filter(({ what, untilMs }) => untilMs === undefined || (what !== "no-answer" && untilMs > badAfterMs))
    .sort((x, y) => LINK_FAULTS.indexOf(x.what) - LINK_FAULTS.indexOf(y.what) || x.sinceMs - y.sinceMs);
  if (worst !== undefined) return { ...found, ...worst };
  if (signed.length === 0) {
    if (rtt === undefined && lossRatio === 1) return { ...found, what: "no-answer" };
    if (isLossy(lossRatio)) return { ...found, what: "loss" };
    if (rtt !== undefined && usualUs !== undefined && isSlow(rtt.p50Us, usualUs))
      return { ...found, what: "slow", usualUs };
  }
  return isAccusation(link.reason) ? { ...found, what: "disputed" } : undefined;
}

/** The worst first. */
export function compareTrouble(a: Trouble, b: Trouble): number {
  return (
    TROUBLES.indexOf(a.what) - TROUBLES.indexOf(b.what) ||
    b.lossRatio - a.lossRatio ||
    (b.rttUs ?? 0) - (a.rttUs ?? 0) ||
    (a.from.name + a.to.name < b.from.name + b.to.name ? -1 : 1)
  );
}
