/** Exports traffic and its cost by job and destination, in a bounded number of Prometheus series. */
import type { PricedTraffic } from "../../../beacon/proofs/usage-record.js";
import { destinationName, knownPrice } from "../../../beacon/records/prices.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import type { TrafficMetrics } from "../metrics.js";
import type { LocalAllocation } from "./counters.js";

/**
 * The limit on the job and destination pairs that have series. A pair gives up its place after a day without traffic.
 */
const MAX_PAIRS = 200;

/** The label `job` is taken, because Prometheus puts the name of the scrape job there. */
type Labels = Record<"namespace" | "nomad_job" | "destination", string>;

export interface JobSeriesDeps {
  metrics: Pick<TrafficMetrics, "jobBytes" | "jobCost">;
  clock: Pick<Clock, "monoMs">;
}

export class JobSeries {
  /** The least recently used pair comes first. */
  readonly #pairs = new Map<string, { labels: Labels; usedAtMs: number }>();

  constructor(private readonly deps: JobSeriesDeps) {}

  /** Traffic without an allocation is the remainder. */
  add(allocation: LocalAllocation | undefined, traffic: PricedTraffic): void {
    const { jobBytes, jobCost } = this.deps.metrics;
    const labels = this.#labelsOf(allocation, destinationName(traffic));
    const price = knownPrice(traffic);
    const { bytesIn, bytesOut } = traffic;
    for (const [direction, bytes] of Object.entries({ in: bytesIn, out: bytesOut }))
      if (bytes > 0) jobBytes.inc({ ...labels, direction, price_set: String(price !== undefined) }, bytes);
    if (price !== undefined) jobCost.inc(labels, (price * (bytesIn + bytesOut)) / 1e15);
  }

  #labelsOf(allocation: LocalAllocation | undefined, destination: string): Labels {
    const monoMs = this.deps.clock.monoMs();
    this.#removeIdle(monoMs);
    if (allocation === undefined) return { namespace: "", nomad_job: "(remainder)", destination };
    const labels = { namespace: allocation.namespace, nomad_job: allocation.parentJob ?? allocation.job, destination };
    const id = JSON.stringify(labels);
    this.#pairs.delete(id);
    if (this.#pairs.size >= MAX_PAIRS) return { namespace: "", nomad_job: "(other)", destination };
    this.#pairs.set(id, { labels, usedAtMs: monoMs });
    return labels;
  }

  #removeIdle(monoMs: number): void {
    const { jobBytes, jobCost } = this.deps.metrics;
    for (const [id, { labels, usedAtMs }] of this.#pairs) {
      if (monoMs - usedAtMs <= DAY_MS) return;
      this.#pairs.delete(id);
      jobCost.remove(labels);
      for (const direction of ["in", "out"])
        for (const isSet of ["true", "false"]) jobBytes.remove({ ...labels, direction, price_set: isSet });
    }
  }
}
