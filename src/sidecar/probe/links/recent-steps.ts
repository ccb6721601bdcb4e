/**
 * Keeps the last two hours of this node's own probes in steps of 30 s, so that a chart gives a short fault its true size
 * and length. The steps are only in memory. After a restart, the day of link-history.ts covers their time.
 */
import { type CountedProbe, hasRtt, isLost } from "../../../beacon/diagnosis/detect/probes.js";
import { percentile } from "../../../beacon/quality/statistics.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { HOUR_MS } from "../../../base/text/time-text.js";

export const RECENT_STEP_MS = 30_000;
const KEEP_MS = 2 * HOUR_MS;
/** Old steps are dropped five minutes at a time, so that a step of the day ends where they begin. */
const DROP_EVERY_MS = 300_000;
/** A probe's outcome is known within this time, even if this process has stalled. */
const SETTLED_AFTER_MS = 60_000;

/** The measurements of one link in a period, as the web UI's charts get them. */
export interface MeasuredStep {
  sinceMs: number;
  untilMs: number;
  /** The median round-trip time and its 95th percentile. Absent if no reply was timed. */
  latencyUs?: number;
  highLatencyUs?: number;
  /** The round-trip loss, from 0 to 1. */
  lossRatio: number;
  /** The number of probes. Absent in a step of the day. */
  sent?: number;
  /** True if the values come from another node's report, whose five minutes only overlap the step. */
  isApproximate?: true;
}

/** Its times are those of the first and the last probe. */
type ProbedStep = MeasuredStep & { sent: number };

export class RecentSteps {
  /** Each peer's steps by their number, counted from 1970. */
  readonly #byPeer = new Map<string, Map<number, ProbedStep>>();

  /** Takes the newest probes to each peer, oldest first. They can include those of earlier calls. */
  update(probesByPeer: Iterable<readonly [peer: string, readonly CountedProbe[]]>, nowMs: number): void {
    const firstOpen = numberOf(nowMs - SETTLED_AFTER_MS);
    for (const [peer, probes] of probesByPeer) {
      const open = probes.filter(({ sentAtMs }) => numberOf(sentAtMs) >= firstOpen);
      for (const [number, inStep] of Map.groupBy(open, ({ sentAtMs }) => numberOf(sentAtMs))) {
        const steps = this.#byPeer.get(peer) ?? new Map<number, ProbedStep>();
        this.#byPeer.set(peer, steps);
        // The list has a fixed length, so it can have lost the first probes of its oldest step.
        const isCutOff = inStep[0] === probes[0] && inStep.length < (steps.get(number)?.sent ?? 0);
        if (!isCutOff) steps.set(number, summarize(inStep));
      }
    }
    this.#dropOutside(numberOf(nowMs - (nowMs % DROP_EVERY_MS) - KEEP_MS), numberOf(nowMs));
  }

  /** Returns the steps oldest first. Beside a time without probes, a step begins or ends with its own. */
  of(peer: string): MeasuredStep[] {
    const steps = this.#byPeer.get(peer) ?? new Map<number, ProbedStep>();
    return [...steps]
      .sort(([a], [b]) => a - b)
      .map(([number, step]) => {
        const [sinceMs, untilMs] = [number * RECENT_STEP_MS, (number + 1) * RECENT_STEP_MS];
        return {
          ...step,
          sinceMs: steps.has(number - 1) ? sinceMs : Math.floor(step.sinceMs / 1_000) * 1_000,
          untilMs: steps.has(number + 1) ? untilMs : Math.floor(step.untilMs / 1_000 + 1) * 1_000,
        };
      });
  }

  forget(peer: string): void {
    this.#byPeer.delete(peer);
  }

  /** Steps lie in the future if the clock was set back. */
  #dropOutside(first: number, last: number): void {
    for (const [peer, steps] of this.#byPeer) {
      for (const number of steps.keys()) if (number < first || number > last) steps.delete(number);
      if (steps.size === 0) this.#byPeer.delete(peer);
    }
  }
}

function numberOf(atMs: number): number {
  return Math.floor(atMs / RECENT_STEP_MS);
}

function summarize(probes: readonly CountedProbe[]): ProbedStep {
  const sentAtMs = probes.map((probe) => probe.sentAtMs);
  const timesUs = Float64Array.from(probes.filter(hasRtt), ({ rttUs }) => rttUs).sort();
  const usAt = (share: number) => (timesUs.length === 0 ? undefined : Math.round(percentile(timesUs, share)));
  return omitUndefined({
    sinceMs: Math.min(...sentAtMs),
    untilMs: Math.max(...sentAtMs),
    latencyUs: usAt(0.5),
    highLatencyUs: usAt(0.95),
    lossRatio: probes.filter(isLost).length / probes.length,
    sent: probes.length,
  });
}
