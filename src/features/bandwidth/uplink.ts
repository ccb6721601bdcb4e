/**
 * Measures how much of this node's bandwidth is in use: the 95th percentile of the last hour's send rates on the
 * interface that has the node's address. Traffic that a workload sends within its reservation is subtracted, because
 * the reservation already accounts for it.
 */
import { percentile } from "../../beacon/quality/statistics.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import type { InterfaceCounters } from "../../runtime/telemetry/metrics/host.js";
import { isLoopback } from "../../runtime/loopback.js";
import { measured, type Reading, unmeasured } from "../../sidecar/measure/reading.js";

const SAMPLE_INTERVAL_MS = 10_000;
/** At one sample every 10 s, this many samples cover one hour. */
const MAX_RATE_SAMPLES = 360;
const USAGE_QUANTILE = 0.95;
/** At one sample every 10 s, this many samples cover one minute. */
const RECENT_RATE_SAMPLES = 6;

export interface UplinkDeps {
  /** Returns the name of the interface that has this address. */
  interfaceNameOf: (address: string) => string | undefined;
  interfaces: () => Promise<Reading<InterfaceCounters[]>>;
  /**
   * Returns the traffic so far, keyed by allocation ID. The map is empty if traffic is not counted, and nothing is then
   * subtracted for reservations.
   */
  traffic: (signal: AbortSignal) => Promise<ReadonlyMap<string, Traffic>>;
  clock: Pick<Clock, "monoMs">;
}

interface InterfaceSample {
  atMs: number;
  name: string;
  sentBytes: number;
  receivedBytes: number;
  traffic: ReadonlyMap<string, Traffic>;
}

export class Uplink {
  readonly #unreservedSendRatesKbit: number[] = [];
  /** These rates include reserved traffic. Each is the higher of the send and the receive rate, in kbit/s. */
  #recentRates: number[] = [];
  #lastSample: InterfaceSample | undefined;

  constructor(private readonly deps: UplinkDeps) {}

  /**
   * Returns the bandwidth in use beyond reservations, in kbit/s. `reserved` gives each local allocation's reservation
   * in kbit/s. Rejects only if the signal aborts.
   */
  async used(address: string, reserved: ReadonlyMap<string, number>, signal: AbortSignal): Promise<Reading<number>> {
    if (isLoopback(address)) return measured(0); // nothing leaves the host
    const { clock, interfaceNameOf, interfaces, traffic } = this.deps;
    if (this.#lastSample === undefined || clock.monoMs() - this.#lastSample.atMs >= SAMPLE_INTERVAL_MS) {
      const name = interfaceNameOf(address);
      if (name === undefined) return unmeasured("uplink-not-found", `no network interface has the address ${address}`);
      const counters = await interfaces();
      const own = counters.value?.find((each) => each.name === name);
      if (own === undefined)
        return unmeasured(
          "uplink-not-counted",
          counters.reason ?? `the kernel has no counters for the interface ${name}`,
        );
      this.#addSample(
        {
          atMs: clock.monoMs(),
          name,
          sentBytes: own.transmitBytes,
          receivedBytes: own.receiveBytes,
          traffic: reserved.size === 0 ? new Map() : await traffic(signal),
        },
        reserved,
      );
    }
    if (this.#unreservedSendRatesKbit.length === 0) return unmeasured("uplink-first-count");
    const rates = this.#unreservedSendRatesKbit.toSorted((a, b) => a - b);
    return measured(Math.round(percentile(rates, USAGE_QUANTILE)));
  }

  /**
   * Returns the highest rate sent or received in the last minute, in kbit/s, or undefined until a whole minute has been
   * sampled.
   */
  recentKbit(): number | undefined {
    return this.#recentRates.length < RECENT_RATE_SAMPLES ? undefined : Math.max(...this.#recentRates);
  }

  /** Discards the last sample, so that the traffic since then is not counted. */
  restart(): void {
    this.#lastSample = undefined;
  }

  #addSample(now: InterfaceSample, reserved: ReadonlyMap<string, number>): void {
    const last = this.#lastSample;
    this.#lastSample = now;
    // the interface changed, or its counter was reset
    if (last === undefined || last.name !== now.name || now.sentBytes < last.sentBytes) return;
    const forMs = now.atMs - last.atMs;
    const kbit = (bytes: number) => (bytes * 8) / forMs;
    const withinReservations = [...reserved].reduce((sum, [allocation, limit]) => {
      const [before, sent] = [last.traffic.get(allocation), now.traffic.get(allocation)];
      return before === undefined || sent === undefined
        ? sum
        : sum + Math.min(limit, kbit(sent.bytesOut - before.bytesOut));
    }, 0);
    this.#unreservedSendRatesKbit.push(Math.max(0, kbit(now.sentBytes - last.sentBytes) - withinReservations));
    if (this.#unreservedSendRatesKbit.length > MAX_RATE_SAMPLES) this.#unreservedSendRatesKbit.shift();
    this.#recentRates = [
      ...this.#recentRates,
      kbit(Math.max(now.sentBytes - last.sentBytes, now.receivedBytes - last.receivedBytes)),
    ].slice(-RECENT_RATE_SAMPLES);
  }
}
