/** Detects outages and interruptions in the newest regular probes of one link. Pure. */
import type { LinkFault } from "../../records/record.js";
import { type CountedProbe, findChangePoint, isLost } from "./probes.js";

/** An outage needs both this time and this many probes without a reply. A sidecar restarts faster than that. */
const MIN_OUTAGE_MS = 12_000;
const MIN_OUTAGE_PROBES = 5;
/**
 * An interruption is a run of at least this many lost probes, after at least MIN_REPLIES_BEFORE_INTERRUPTION replies.
 */
const MIN_INTERRUPTION_PROBES = 3;
const MIN_REPLIES_BEFORE_INTERRUPTION = 10;
/**
 * A run of lost probes counts as a stall of the peer if its first probe, or this many of its probes, got a late reply.
 * A dead link causes fewer late replies, because ARP queues only the last few probes.
 */
const MIN_STALL_LATE_REPLIES = 5;

export interface Interruption {
  sinceMs: number;
  untilMs: number;
  /** The field is true if the probes arrived but the peer was stalled, so that their replies came late. */
  isStall: boolean;
}

export function detectOutage(probes: readonly CountedProbe[]): LinkFault | undefined {
  const run = probes.slice(1 + probes.findLastIndex((probe) => !isLost(probe)));
  const [first, last] = [run[0], run.at(-1)];
  if (first === undefined || last === undefined || run.length < MIN_OUTAGE_PROBES) return undefined;
  const { sentAtMs: sinceMs } = first;
  return last.sentAtMs - sinceMs < MIN_OUTAGE_MS ? undefined : { what: "no-answer", sinceMs, lossRatio: 1 };
}

/** Returns the first probe that got a reply after the outage, or undefined if the outage continues. */
export function firstProbeAfterOutage(probes: readonly CountedProbe[]): CountedProbe | undefined {
  return findChangePoint(probes, (probe) => (isLost(probe) ? -1 : 1)).since[0];
}

/**
 * Returns the interruptions (runs of lost probes) that have ended, oldest first. A run that closely follows another
 * lost probe does not count, because the link is then lossy.
 */
export function detectInterruptions(probes: readonly CountedProbe[]): Interruption[] {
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
      const late = run.filter((lost) => "isLate" in lost).length;
      if (run.length >= MIN_INTERRUPTION_PROBES && replies >= MIN_REPLIES_BEFORE_INTERRUPTION)
        found.push({
          sinceMs: first.sentAtMs,
          untilMs: probe.sentAtMs,
          isStall: "isLate" in first || late >= MIN_STALL_LATE_REPLIES,
        });
      replies = 0;
      run = [];
    }
    replies += 1;
  }
  return found;
}
