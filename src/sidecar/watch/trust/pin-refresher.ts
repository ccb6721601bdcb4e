/** Keeps the local pins up to date with KV while the cluster watch runs. */
import { type ConsulApi, ConsulError, type ServiceInstance } from "../../../agents/consul/api.js";
import type { PinStore } from "../../../beacon/trust/pins.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Cadence } from "../../self/cadence.js";
import { syncPins } from "../catalog.js";
import type { RotationReader } from "./rotation-reader.js";
import type { WatchTelemetry } from "../watch-telemetry.js";

/** The retry interval doubles up to the publish interval, so that a node that never writes its pin costs little. */
const MIN_RETRY_INTERVAL_MS = 1_000;

export interface PinRefresherDeps {
  consul: Pick<ConsulApi, "kvList" | "kvKeys">;
  clock: Pick<Clock, "monoMs">;
  pins: PinStore;
  rotations: RotationReader;
  observer: Pick<WatchTelemetry["watcher"], "pinsRead" | "followed">;
  self: { cadence: Pick<Cadence, "publishIntervalMs"> };
}

export class PinRefresher {
  #readAtMs: number | undefined;
  #intervalMs = 0;

  constructor(private readonly deps: PinRefresherDeps) {}

  /** Returns the time from the last read of the pins to the next. */
  get intervalMs(): number {
    return this.#intervalMs;
  }

  /** Makes the next `refresh` read the pins. */
  invalidate(): void {
    this.#intervalMs = 0;
  }

  /**
   * Reads the pins if a node or its key is new, and otherwise once per publish interval. It retries sooner after a
   * failure, or while a node has no pin, because that node's records are not trusted until then. Errors of Consul go to
   * the observer.
   */
  async refresh(
    datacenter: string,
    instances: readonly ServiceInstance[],
    hasNewKey: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const { consul, clock, pins, rotations, observer, self } = this.deps;
    const isDue = this.#readAtMs === undefined || clock.monoMs() - this.#readAtMs >= this.#intervalMs;
    if (!hasNewKey && !isDue) return;
    const backoffMs = hasNewKey ? MIN_RETRY_INTERVAL_MS : Math.max(MIN_RETRY_INTERVAL_MS, 2 * this.#intervalMs);
    const retryMs = Math.min(self.cadence.publishIntervalMs, backoffMs);
    try {
      const options = { consistency: "stale", signal } as const;
      const { followed, lacks } = await syncPins(consul, datacenter, { pins, rotations }, options);
      const isPinMissing = instances.some(({ node }) => pins.isAwaitingPin(node, datacenter));
      this.#intervalMs = isPinMissing ? retryMs : self.cadence.publishIntervalMs;
      observer.pinsRead(lacks);
      observer.followed(followed);
    } catch (error) {
      if (signal.aborted || !(error instanceof ConsulError)) throw error;
      this.#intervalMs = retryMs;
      observer.pinsRead(error);
    }
    this.#readAtMs = clock.monoMs();
  }
}
