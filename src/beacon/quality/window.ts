/**
 * Keeps a sliding window over the probes of one session, limited by age and by count. Dropped samples leave their
 * jitter state and last reply behind, so that the summary continues the whole series. The caller passes in all times as
 * Unix milliseconds.
 */
import {
  updateJitter,
  type LinkSummary,
  type ProbeSample,
  summarizeProbes,
  type StateBeforeWindow,
} from "./statistics.js";
import type { ReflectorMode } from "./direction.js";
import { isNotInFuture } from "../records/record.js";

export interface ProbeWindowSettings {
  windowMs: number;
  reflector: ReflectorMode;
}

/** If a window has more samples than this, the oldest are dropped. */
const MAX_SAMPLES = 8192;

export class ProbeWindow {
  private samples: ProbeSample[] = [];
  private readonly stateBeforeWindow: StateBeforeWindow = {};

  constructor(private readonly settings: ProbeWindowSettings) {}

  /** Samples must be added in order of arrival. */
  add(sample: ProbeSample): void {
    this.samples.push(sample);
    if (this.samples.length > MAX_SAMPLES) this.dropOldestSamples(1);
  }

  /** Summarizes the probes that were sent in the `windowMs` before `nowMs`, and drops older ones. */
  summary(nowMs: number): LinkSummary {
    const startMs = nowMs - this.settings.windowMs;
    // If the clock was set back, leading samples with a future time are dropped together with the old ones.
    const firstInside = this.samples.findIndex(({ sentAtMs }) => sentAtMs >= startMs && isNotInFuture(sentAtMs, nowMs));
    this.dropOldestSamples(firstInside === -1 ? this.samples.length : firstInside);
    const bounds = { startMs, endMs: nowMs, reflector: this.settings.reflector };
    return summarizeProbes(this.samples, bounds, this.stateBeforeWindow);
  }

  private dropOldestSamples(count: number): void {
    const before = this.stateBeforeWindow;
    for (const sample of this.samples.splice(0, count)) {
      if (sample.outcome !== "received" && sample.outcome !== "discarded") continue;
      before.reflectorSequence = sample.reflectorSequence;
      if (sample.outcome === "discarded") continue;
      before.jitter = updateJitter(before.isExact === sample.isExact ? before.jitter : undefined, [sample.rttUs]);
      before.isExact = sample.isExact;
    }
  }
}
