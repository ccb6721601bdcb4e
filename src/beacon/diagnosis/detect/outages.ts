/** Detects outages and interruptions in the newest regular probes of one link. Pure. */
import type { LinkFault } from "../../records/record.js";
import { MIN_INTERRUPTION_PROBES } from "./loss-window.js";
import { type CountedProbe, findChangePoint, isLost } from "./probes.js";

/** An outage needs both this time and this many probes without a reply. A sidecar restarts faster than that. */
const MIN_OUTAGE_MS = 12_000;
export const MIN_OUTAGE_PROBES = 5;
/** A run of lost probes counts as an interruption only after this many replies. */
const MIN_REPLIES_BEFORE_INTERRUPTION = 10;
/** While a link is down, ARP or a Wi-Fi driver queues a few probes. The socket of a stalled peer keeps many more. */
const MAX_PROBES_QUEUED_BY_LINK = 7;

export interface Interruption {
  sinceMs: number;
  untilMs: number;
  /** The number of probes that were lost in a row. */
  lost: number;
  /**
   * `own` means that all links of this node were interrupted, and `link` that others were not. `stall` means that the
   * probes arrived but the peer was stalled, so that their replies came late.
   */
  cause: "own" | "link" | "stall";
  /** True if the interruption was as long as an outage. */
  isOutage: boolean;
}

export function detectOutage(probes: readonly CountedProbe[]): LinkFault | undefined {
  const run = probes.slice(1 + probes.findLastIndex((probe) => !isLost(probe)));
  const [first, last] = [run[0], run.at(-1)];
  if (first === undefined || last === undefined || run.length < MIN_OUTAGE_PROBES) return undefined;
  const { sentAtMs: sinceMs } = first;
  return last.sentAtMs - sinceMs < MIN_OUTAGE_MS ? undefined : { what: "no-answer", sinceMs, lossRatio: 1 };
}

/** Returns whether an outage may have begun. A new link whose peer has never replied does not count. */
export function hasFallenSilent(probes: readonly CountedProbe[]): boolean {
  const lastReply = probes.findLastIndex((probe) => !isLost(probe));
  return lastReply >= 0 && probes.length - 1 - lastReply >= MIN_OUTAGE_PROBES;
}

/** Returns the first probe that got a reply after the outage, or undefined if the outage continues. */
export function firstProbeAfterOutage(probes: readonly CountedProbe[]): CountedProbe | undefined {
  return findChangePoint(probes, (probe) => (isLost(probe) ? -1 : 1)).since[0];
}

/**
 * Returns the interruptions (runs of lost probes) that have ended, oldest first. A run that closely follows another
 * run does not count, because the link is then lossy. `others` has the probes of the node's other links.
 */
export function detectInterruptions(
  probes: readonly CountedProbe[],
  others: readonly (readonly CountedProbe[])[],
): Interruption[] {
  const found: Interruption[] = [];
  let replies = 0;
  let run: CountedProbe[] = [];
  for (const probe of probes) {
    if (isLost(probe)) {
      run.push(probe);
      continue;
    }
    const [first] = run;
    if (first !== undefined) {
      if (run.length >= MIN_INTERRUPTION_PROBES && replies >= MIN_REPLIES_BEFORE_INTERRUPTION) {
        const [sinceMs, untilMs] = [first.sentAtMs, probe.sentAtMs];
        const cause = isStall(run) ? "stall" : areAllInterrupted(others, sinceMs, untilMs) ? "own" : "link";
        found.push({ sinceMs, untilMs, lost: run.length, cause, isOutage: detectOutage(run) !== undefined });
      }
      if (run.length > 1) replies = 0;
      run = [];
    }
    replies += 1;
  }
  return found;
}

/** A peer that has stalled answers late what has waited for it: the first probe and most others, or a large number. */
function isStall(run: readonly CountedProbe[]): boolean {
  const areLate = run.map((probe) => "isLate" in probe);
  const late = areLate.filter(Boolean).length;
  return late > MAX_PROBES_QUEUED_BY_LINK || (areLate[0] === true && 2 * late >= run.length);
}

/** Returns whether other links were probed during this time, and all of them lost probes. */
function areAllInterrupted(links: readonly (readonly CountedProbe[])[], sinceMs: number, untilMs: number): boolean {
  const probed = links
    .map((probes) => probes.filter(({ sentAtMs }) => sentAtMs >= sinceMs && sentAtMs < untilMs))
    .filter((probes) => probes.length > 0);
  return probed.length > 0 && probed.every((probes) => probes.some(isLost));
}
