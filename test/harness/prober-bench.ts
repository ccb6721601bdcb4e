/** Runs a real prober on loopback, and lets a test wait for its samples and reports. */
import { once, EventEmitter } from "node:events";
import type { ProbeSample } from "../../src/beacon/quality/statistics.js";
import { Prober } from "../../src/sidecar/probe/thread/prober.js";
import type { ProbeReport } from "../../src/sidecar/probe/thread/probe-report.js";
import { DEFAULT_PROBE_SETTINGS, type ProbeSettings } from "../../src/sidecar/probe/probe-settings.js";

/** These settings probe fast enough for a test, and use only loopback addresses. */
export const FAST_PROBING: ProbeSettings = {
  ...DEFAULT_PROBE_SETTINGS,
  listen: [],
  source: { ipv4: "127.0.0.1", ipv6: "::1" },
  intervalMs: 10,
  // The timeout exceeds the scheduling delays of a busy machine, so a probe that times out is really lost.
  timeoutMs: 1000,
  reportMs: 100,
  reflector: { answersPerSecond: 10_000, burst: 10_000, sessionsPerPeer: 4, openAnswersPerSecond: 0 },
};

export class ProberBench {
  readonly samples: (ProbeSample & { id: string })[] = [];
  readonly crashes: { message: string; respawnMs: number }[] = [];
  lastReport: ProbeReport | undefined;
  readonly prober: Prober;
  private readonly changes = new EventEmitter();

  constructor(settings: Partial<ProbeSettings> = {}) {
    this.prober = new Prober(
      { ...FAST_PROBING, ...settings },
      {
        onSamples: (batch) => {
          this.samples.push(...batch.map(({ id, sample }) => ({ id, ...sample })));
          this.changes.emit("change");
        },
        onReport: (report) => {
          this.lastReport = report;
          this.changes.emit("change");
        },
        onCrash: ({ message }, respawnMs) => {
          this.crashes.push({ message, respawnMs });
          this.changes.emit("change");
        },
      },
    );
  }

  /** Waits until the condition holds. Only the test's own timeout limits the wait. */
  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await once(this.changes, "change");
  }

  /** Waits for the next report. Call it twice to get a report that reflects all earlier messages to the worker. */
  async nextReport(): Promise<void> {
    const before = this.lastReport;
    await this.until(() => this.lastReport !== before);
  }

  /** Returns the peer's samples, including lost probes but excluding duplicates and late replies. */
  counted(id: string): ProbeSample[] {
    return this.samples.filter(({ id: of, outcome }) => of === id && outcome !== "duplicate" && outcome !== "late");
  }

  async untilCounted(id: string, count: number): Promise<void> {
    await this.until(() => this.counted(id).length >= count);
  }
}
