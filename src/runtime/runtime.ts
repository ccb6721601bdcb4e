/**
 * Every part of the sidecar gets its logger, clock, random numbers and metrics from a Runtime, which tests can replace.
 */
import type { Logger } from "pino";
import { Backoff } from "./limits/backoff.js";
import { type Clock, systemClock } from "./clock.js";
import { createMetrics, type Metrics, type MetricsOptions } from "./telemetry/metrics.js";

export interface Runtime {
  logger: Logger;
  clock: Clock;
  random: () => number;
  backoff: () => Backoff;
  metrics: Metrics;
  /** This program's package version. */
  version?: string | undefined;
}

export function createRuntime(
  logger: Logger,
  interfaces: NonNullable<MetricsOptions["interfaces"]>,
  version?: string,
): Runtime {
  const random = Math.random;
  return {
    logger,
    clock: systemClock,
    random,
    backoff: () => new Backoff(random),
    metrics: createMetrics({ interfaces, version }),
    version,
  };
}
