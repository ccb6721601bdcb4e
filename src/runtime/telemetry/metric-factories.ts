/** Wraps prom-client with the conventions that the metrics of the core and of all features follow. */
import { Counter, Gauge, Histogram, type Registry } from "prom-client";

/** The buckets range from 50 µs (within a rack) to 1 s (the probe timeout), and are densest at common latencies. */
const RTT_BUCKETS_S = [
  0.00001, 0.00002, 0.00005, 0.0001, 0.00015, 0.0002, 0.0003, 0.0005, 0.00075, 0.001, 0.0015, 0.002, 0.003, 0.005,
  0.0075, 0.01, 0.015, 0.02, 0.03, 0.05, 0.075, 0.1, 0.15, 0.2, 0.3, 0.5, 0.75, 1,
];

/** Wraps a gauge without labels so that it has a sample only while its value is known. */
export class OptionalGauge {
  constructor(private readonly gauge: Gauge) {
    gauge.remove(); // Otherwise prom-client would export 0 for a gauge that was never set.
  }

  /** Removes the sample if `value` is undefined or NaN. A boolean is exported as 1 or 0. */
  set(value: number | boolean | undefined): void {
    const number = Number(value);
    if (value === undefined || Number.isNaN(number)) this.gauge.remove();
    else this.gauge.set(number);
  }
}

/** Returns functions that each create one kind of metric and register it in `registry`. */
export function metricFactories(registry: Registry) {
  const registers = [registry];
  const counter = (name: string, help: string, ...labelNames: string[]) =>
    new Counter({ name, help, labelNames, registers });
  return {
    counter,
    gauge: (name: string, help: string) => new OptionalGauge(new Gauge({ name, help, registers })),
    /** Creates a counter with one label, starts it at 0 for all `values`, and returns a function that increments it. */
    countBy: <V extends string>(name: string, help: string, label: string, values: readonly V[]) => {
      const counts = counter(name, help, label);
      for (const value of values) counts.inc({ [label]: value }, 0);
      return (value: V, count = 1) => counts.inc({ [label]: value }, count);
    },
    gaugeBy: (name: string, help: string, ...labelNames: string[]) => new Gauge({ name, help, labelNames, registers }),
    /** Creates a gauge whose samples `collect` sets at each scrape. */
    scraped: (name: string, help: string, labelNames: string[], collect: (this: Gauge) => void | Promise<void>) =>
      new Gauge({ name, help, labelNames, registers, collect }),
    histogram: (name: string, help: string) => new Histogram({ name, help, buckets: RTT_BUCKETS_S, registers }),
  };
}

/** Lists the members of a string union as label values. The compiler reports any member that `all` omits. */
export function keysOf<K extends string>(all: Record<K, 0>): K[] {
  return Object.keys(all) as K[];
}
