/**
 * Summarizes the host's delay, which is how long the peers' probes wait between their arrival in the kernel and this
 * sidecar. It also decides whether the node is starved: whether that wait would be a fault if the network had caused it
 * (beacon/diagnosis/detect/delay.ts). It reads no clock.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { MIN_PROBES } from "../../../beacon/diagnosis/detect/probes.js";
import { percentile } from "../../../beacon/quality/statistics.js";
import { MAX_RTT_US, wholeUs } from "../../../beacon/records/codecs/beacon-codec.js";
import type { NodeState } from "../../../beacon/records/record.js";

export type HostDelayFields = Pick<NodeState, "hostDelay" | "starvedSinceMs">;

/** The window is a minute at the default probe interval, and never shorter. */
const WINDOW_PROBES = 60;
const MIN_WINDOW_MS = 60_000;
/** A node is starved if most probes wait for `LONG_WAIT_US`, or a tenth of them twice as long. */
const LONG_WAIT_US = 10_000;
const SHARES_TO_BEGIN = { long: 0.5, veryLong: 0.1 };
/** It stays so down to half of these shares (hysteresis). */
const SHARES_TO_CONTINUE = { long: 0.25, veryLong: 0.05 };
/** One pause delays many probes at once, so long waits must occur in several periods of this length. */
const PERIOD_MS = 5_000;
const MIN_PERIODS_WITH_LONG_WAITS = 5;

export class HostDelay {
  /** What the node signs. It is empty while no probe was timed. */
  fields: HostDelayFields = {};
  #batches: { monoMs: number; delaysUs: readonly number[] }[] = [];

  constructor(private readonly probeIntervalMs: number) {}

  /** Adds the delays of one report of the prober. */
  add(delaysUs: readonly number[], monoMs: number, unixMs: number): void {
    const windowMs = Math.max(MIN_WINDOW_MS, WINDOW_PROBES * this.probeIntervalMs);
    this.#batches = [...this.#batches.filter((batch) => monoMs - batch.monoMs < windowMs), { monoMs, delaysUs }];
    const sortedUs = Float64Array.from(this.#batches.flatMap((batch) => batch.delaysUs)).sort();
    const usAt = (share: number): number => Math.min(MAX_RTT_US, wholeUs(percentile(sortedUs, share)));
    this.fields = omitUndefined({
      hostDelay: sortedUs.length === 0 ? undefined : { p50Us: usAt(0.5), p95Us: usAt(0.95) },
      starvedSinceMs: this.#isStarved(sortedUs) ? (this.fields.starvedSinceMs ?? unixMs) : undefined,
    });
  }

  #isStarved(sortedUs: Float64Array): boolean {
    if (sortedUs.length < MIN_PROBES) return false;
    const wasStarved = this.fields.starvedSinceMs !== undefined;
    const { long, veryLong } = wasStarved ? SHARES_TO_CONTINUE : SHARES_TO_BEGIN;
    const periods = this.#batches
      .filter(({ delaysUs }) => delaysUs.some((us) => us >= LONG_WAIT_US))
      .map(({ monoMs }) => Math.floor(monoMs / PERIOD_MS));
    return (
      (wasStarved || new Set(periods).size >= MIN_PERIODS_WITH_LONG_WAITS) &&
      (percentile(sortedUs, 1 - long) >= LONG_WAIT_US || percentile(sortedUs, 1 - veryLong) >= 2 * LONG_WAIT_US)
    );
  }
}
