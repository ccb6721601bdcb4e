/** Does the periodic upkeep of what the sidecar knows about other nodes: pins, clocks, expiry and metrics. */
import type { Registry } from "../../beacon/trust/registry.js";
import type { TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { TRUST_STATES, type TrustState } from "../../beacon/trust/trust-state.js";
import type { Clock } from "../../runtime/clock.js";
import type { Metrics } from "../../runtime/telemetry/metrics.js";
import type { ClockTelemetry } from "./clocks/clock-telemetry.js";
import type { PeerRecords } from "./peer-records.js";
import type { SavedPins } from "./trust/saved-pins.js";
import type { StateStore } from "./records/state-store.js";
import type { WatchTelemetry } from "./watch-telemetry.js";
import type { WatcherLoop } from "./cluster/watcher-loop.js";

const SWEEP_INTERVAL_WHILE_WATCHING_MS = 1_000;
const SWEEP_INTERVAL_WHILE_IDLE_MS = 5_000;

export interface SweeperDeps {
  clock: Pick<Clock, "monoMs">;
  metrics: Pick<Metrics, "registrySweeps" | "setNodes">;
  trust: Pick<TrustPolicy, "correctPins">;
  savedPins: Pick<SavedPins, "reloadIfEdited">;
  registry: Pick<Registry, "sweep" | "nodes" | "trustOf">;
  states: Pick<StateStore, "keepOnly">;
  peerRecords: Pick<PeerRecords, "forget" | "has" | "trust">;
  watcherLoop: Pick<WatcherLoop, "isWatching" | "resync">;
  clockTelemetry: Pick<ClockTelemetry, "check">;
  telemetry: Pick<WatchTelemetry, "swept" | "flush">;
}

export class Sweeper {
  constructor(private readonly deps: SweeperDeps) {}

  get intervalMs(): number {
    return this.deps.watcherLoop.isWatching ? SWEEP_INTERVAL_WHILE_WATCHING_MS : SWEEP_INTERVAL_WHILE_IDLE_MS;
  }

  sweep(): void {
    const { clock, metrics, trust, savedPins, registry, states, peerRecords, watcherLoop, telemetry } = this.deps;
    metrics.registrySweeps.inc();
    trust.correctPins();
    if (savedPins.reloadIfEdited()) {
      peerRecords.forget();
      watcherLoop.resync();
    }
    this.deps.clockTelemetry.check();
    telemetry.swept(registry.sweep(clock.monoMs()));
    if (!watcherLoop.isWatching) states.keepOnly(peerRecords);
    metrics.setNodes(countByTrust(this.#trustOfKnownNodes()));
    telemetry.flush();
  }

  #trustOfKnownNodes(): TrustState[] {
    const { clock, registry, peerRecords, watcherLoop } = this.deps;
    const registered = registry.nodes().map((node) => registry.trustOf(node, clock.monoMs()).trust);
    // While the whole cluster is not watched, the registry has only this node, so the probe peers are added.
    return watcherLoop.isWatching ? registered : [...registered, ...peerRecords.trust()];
  }
}

function countByTrust(nodes: readonly TrustState[]): Record<TrustState, number> {
  const counts = Object.fromEntries(TRUST_STATES.map((trust) => [trust, 0])) as Record<TrustState, number>;
  for (const trust of nodes) counts[trust] += 1;
  return counts;
}
