/** Keeps the local pins up to date with KV while the cluster watch runs. */
import { BoundedList } from "../../../agents/consul/complete-read.js";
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
  consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "nodeEntry">;
  clock: Pick<Clock, "monoMs">;
  pins: PinStore;
  rotations: RotationReader;
  observer: Pick<WatchTelemetry["watcher"], "pinsRead" | "followed">;
  self: { cadence: Pick<Cadence, "publishIntervalMs"> };
}

export class PinRefresher {
  #readAtMs: number | undefined;
  #intervalMs = 0;
  #allReadAtMs = Number.NEGATIVE_INFINITY;
  readonly #list: BoundedList;

  constructor(private readonly deps: PinRefresherDeps) {
    this.#list = new BoundedList(deps.clock);
  }

  /** Returns the time from the last read of the pins to the next. */
  get intervalMs(): number {
    return this.#intervalMs;
  }

  /** Makes the next `refresh` read the pins. */
  invalidate(): void {
    this.#intervalMs = 0;
    this.#allReadAtMs = Number.NEGATIVE_INFINITY;
  }

  /**
   * Reads the pins if a node or its key is new, and otherwise once per publish interval. It retries sooner after a
   * failure, or while a node has no pin, because that node's records are not trusted until then. Errors of Consul go to
   * the observer.
   */
  async refresh(
    datacenter: string,
    instances: readonly ServiceInstance[],
    nodesWithNewKey: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<void> {
    const { consul, clock, pins, rotations, observer, self } = this.deps;
    const hasNewKey = nodesWithNewKey.size > 0;
    const isDue = this.#readAtMs === undefined || clock.monoMs() - this.#readAtMs >= this.#intervalMs;
    if (!hasNewKey && !isDue) return;
    const backoffMs = hasNewKey ? MIN_RETRY_INTERVAL_MS : Math.max(MIN_RETRY_INTERVAL_MS, 2 * this.#intervalMs);
    const retryMs = Math.min(self.cadence.publishIntervalMs, backoffMs);
    const list = this.#list;
    // If each pin costs a request, a new node must not cause one for every other node.
    const readsAll =
      !list.isTooLargeFor(instances.length) || clock.monoMs() - this.#allReadAtMs >= self.cadence.publishIntervalMs;
    const nodes = instances
      .map(({ node }) => node)
      .filter((node) => readsAll || nodesWithNewKey.has(node) || pins.isAwaitingPin(node, datacenter));
    try {
      const options = { consistency: "stale", signal } as const;
      const { followed, lacks } = await syncPins(consul, datacenter, { pins, rotations, nodes, list }, options);
      if (readsAll) this.#allReadAtMs = clock.monoMs();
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
