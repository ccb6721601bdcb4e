/** Starts and stops the Watcher as the demand for the whole cluster comes and goes. */
import type { OnDemandWatch } from "./on-demand-watch.js";
import type { Watcher } from "./watcher.js";

export interface WatcherLoopDeps {
  demand: Pick<OnDemandWatch, "serve">;
  watcher: Pick<Watcher, "run" | "forget" | "resync">;
  /** Resolves when the node has joined a cluster, or the signal aborts. */
  untilJoined: (signal: AbortSignal) => Promise<void>;
  onResyncError: (error: unknown) => void;
  /** The signal aborts when the sidecar stops, and cancels a resync. */
  signal: AbortSignal;
}

export class WatcherLoop {
  #isWatching = false;

  constructor(private readonly deps: WatcherLoopDeps) {}

  /** Returns true while the whole cluster is watched, and false while the sidecar reads only its probe peers. */
  get isWatching(): boolean {
    return this.#isWatching;
  }

  run(signal: AbortSignal): Promise<void> {
    const { demand, watcher, untilJoined } = this.deps;
    return demand.serve(async (untilIdle) => {
      this.#isWatching = true;
      await untilJoined(untilIdle);
      await watcher.run(untilIdle);
      watcher.forget();
      this.#isWatching = false;
    }, signal);
  }

  /** Rereads the catalog and the pins in the background. Does nothing unless the cluster is watched. */
  resync(): void {
    const { watcher, signal, onResyncError } = this.deps;
    if (this.#isWatching) void watcher.resync(signal).catch(onResyncError);
  }
}
