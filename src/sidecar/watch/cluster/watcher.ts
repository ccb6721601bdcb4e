/**
 * Watches the whole cluster while there is demand for it (on-demand-watch.ts). It runs a blocking query on the catalog,
 * keeps the pins up to date, and passes all beacons to the intake.
 */
import { SIGNED_BEACON_META_KEY } from "../../../beacon/records/consul-documents.js";
import { BEACON, readUnverifiedKey } from "../../../beacon/records/envelope.js";
import type { PinStore } from "../../../beacon/trust/pins.js";
import type { Registry } from "../../../beacon/trust/registry.js";
import type { Backoff } from "../../../runtime/limits/backoff.js";
import { readInstances, ingestInstances } from "../catalog.js";
import type { Clock } from "../../../runtime/clock.js";
import { watchBlocking, type BlockingQueryOptions } from "../../../runtime/loops.js";
import type { Cadence } from "../../self/cadence.js";
import type { Self } from "../../self/self.js";
import type { WatchTelemetry } from "../watch-telemetry.js";
import { type CatalogNode, type ConsulApi, type ReadResult, type ServiceInstance } from "../../../agents/consul/api.js";
import { NO_BLOCKING_INDEX, rejectIfFilteredByAcl } from "../../../agents/consul/complete-read.js";
import { type BlockingQuery, BlockingQueryCache, nodeListPauseMs } from "../../../runtime/blocking-query-cache.js";
import { PinRefresher } from "../trust/pin-refresher.js";
import type { RecordIntake } from "../records/record-intake.js";
import type { RotationReader } from "../trust/rotation-reader.js";

/** The read interval grows by this factor if the catalog must be read with one request per node. */
const NODE_BY_NODE_SLOWDOWN = 30;
/**
 * A large catalog changes constantly, so the watch pauses between blocking queries for this time multiplied by the
 * number of nodes. `current()` can read it during the pause.
 */
const PAUSE_PER_NODE_MS = 30;
/**
 * A blocking query with this old index makes the local agent respond at once from its cache. Without an index the agent
 * asks the servers.
 */
const OUTDATED_INDEX = "1";

/**
 * The times are on the monotonic clock. `readAtMs` is the end of the last successful read of the catalog.
 *
 *   loading ──first response──▶ paused ◀──response── blocking
 *                                  └──the pause ends──▶┘
 */
type WatchState =
  /** The catalog has not been read yet, and calls of `current()` wait for it. */
  | { name: "loading"; waiters: (() => void)[] }
  /** No query is open, so a change of the catalog goes unnoticed. */
  | { name: "paused"; readAtMs: number }
  /** A blocking query was sent at `sinceMs`. It is still open, or it has failed and is about to be retried. */
  | { name: "blocking"; readAtMs: number; sinceMs: number };

export interface WatcherDeps {
  consul: ConsulApi;
  clock: Clock;
  backoff: Backoff;
  registry: Registry;
  pins: PinStore;
  rotations: RotationReader;
  intake: RecordIntake;
  observer: WatchTelemetry["watcher"];
  self: { nodeRef: Self["nodeRef"]; cadence: Pick<Cadence, "catalogReadMs" | "publishIntervalMs"> };
}

export class Watcher {
  #state: WatchState = { name: "loading", waiters: [] };
  /** The signal that was passed to the latest call of `run`. */
  #signal = AbortSignal.abort();
  #isReadNodeByNode = false;
  /** The last beacon seen in each node's service metadata, in base64. */
  readonly #lastBeacons = new Map<string, string>();
  /** The nodes that have published a new beacon since the last `takeChanged()`. */
  #changed = new Set<string>();
  readonly #nodes: BlockingQueryCache<readonly CatalogNode[]>;
  readonly #pinRefresher: PinRefresher;

  constructor(private readonly deps: WatcherDeps) {
    const { consul, clock, pins, rotations, observer, self } = deps;
    const queryNodes: BlockingQuery<readonly CatalogNode[]> = (options) =>
      rejectIfFilteredByAcl(consul.nodes({ ...options, consistency: "stale" }), "catalog.nodes", "node:read");
    this.#nodes = new BlockingQueryCache(queryNodes, clock, () => {}, { pauseMs: nodeListPauseMs });
    this.#pinRefresher = new PinRefresher({ consul, clock, pins, rotations, observer, self });
  }

  /** Returns true until the watch has read the catalog once. The beacons of that read can be minutes old. */
  get isLoading(): boolean {
    return this.#state.name === "loading";
  }

  /** Returns all Consul nodes, including those without a sidecar. Rejects with ConsulError. */
  nodes(): Promise<readonly CatalogNode[]> {
    return this.#nodes.read(this.#signal);
  }

  /** Waits for the first read of the catalog, or rereads it if it is stale. Rejects only if the watch has stopped. */
  async current(): Promise<void> {
    const state = this.#state;
    if (state.name === "loading") return new Promise((resolve) => state.waiters.push(resolve));
    const nowMs = this.deps.clock.monoMs();
    const unwatchedUntilMs = state.name === "blocking" ? state.sinceMs : nowMs;
    const mayHaveMissedChanges = unwatchedUntilMs - state.readAtMs >= this.#minIntervalMs;
    // A blocking query that has just started might still bring changes. One that has blocked for longer shows that
    // there are none.
    const isConfirmed = nowMs - unwatchedUntilMs >= this.#minIntervalMs;
    if (mayHaveMissedChanges && !isConfirmed) await this.#reread({ signal: this.#signal, index: OUTDATED_INDEX });
  }

  /** Returns the nodes that have published a new beacon since the last call. */
  takeChanged(): ReadonlySet<string> {
    const changed = this.#changed;
    this.#changed = new Set();
    return changed;
  }

  /** Drops all that the watch has read, except for the pins. Call it after the watch has stopped. */
  forget(): void {
    this.#nodes.forget();
    this.deps.registry.dropRemoteEntries();
    this.#lastBeacons.clear();
    this.#changed.clear();
    if (this.#state.name !== "loading") this.#state = { name: "loading", waiters: [] };
  }

  /** Reads the catalog until the signal aborts. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, backoff, observer } = this.deps;
    this.#signal = signal;
    this.#isReadNodeByNode = false;
    return watchBlocking(
      clock,
      () => this.#queryIntervalMs,
      (options) => this.#query(options),
      (response) => this.#onResponse(response, signal),
      { backoff, onResult: observer.catalogRead },
    )(signal);
  }

  /**
   * Rereads the catalog and the pins, after a gap in the events or an edit of the local pins. Rejects only if aborted.
   */
  resync(signal: AbortSignal): Promise<void> {
    this.#pinRefresher.invalidate();
    return this.#reread({ signal });
  }

  /** Returns the minimum time between two reads of the catalog. */
  get #minIntervalMs(): number {
    return this.deps.self.cadence.catalogReadMs * (this.#isReadNodeByNode ? NODE_BY_NODE_SLOWDOWN : 1);
  }

  /** Returns the time between the starts of two blocking queries. A failed query is retried without the pause. */
  get #queryIntervalMs(): number {
    const pauseMs = this.#state.name === "paused" ? (this.deps.registry.sidecars?.size ?? 0) * PAUSE_PER_NODE_MS : 0;
    return Math.max(this.#minIntervalMs, pauseMs);
  }

  #query(options: BlockingQueryOptions): Promise<ReadResult<ServiceInstance[]>> {
    if (this.#state.name !== "loading")
      this.#state = { name: "blocking", readAtMs: this.#state.readAtMs, sinceMs: this.deps.clock.monoMs() };
    return this.#readCatalog(options);
  }

  async #onResponse({ value, index }: ReadResult<ServiceInstance[]>, signal: AbortSignal): Promise<void> {
    const { clock, registry } = this.deps;
    this.#isReadNodeByNode = index === NO_BLOCKING_INDEX;
    await this.#ingest(value, signal);
    for (const node of this.#lastBeacons.keys())
      if (registry.sidecars?.has(node) !== true) this.#lastBeacons.delete(node);
    const previous = this.#state;
    this.#state = { name: "paused", readAtMs: clock.monoMs() };
    if (previous.name === "loading") for (const resolve of previous.waiters) resolve();
  }

  /** Reads the catalog once, without waiting for the running blocking query. */
  async #reread(options: BlockingQueryOptions): Promise<void> {
    const { signal } = options;
    const { clock, observer } = this.deps;
    try {
      const { value } = await this.#readCatalog(options);
      await this.#ingest(value, signal);
      if (this.#state.name !== "loading") this.#state.readAtMs = clock.monoMs();
      observer.catalogRead(undefined);
    } catch (error) {
      if (signal.aborted) throw error;
      observer.catalogRead(error);
    }
  }

  async #ingest(instances: readonly ServiceInstance[], signal: AbortSignal): Promise<void> {
    const { self, registry, intake, clock } = this.deps;
    const datacenter = self.nodeRef?.datacenter;
    if (datacenter === undefined) return;
    const nodesWithNewKey = new Set<string>();
    for (const instance of instances) if (this.#noteBeacon(instance, datacenter)) nodesWithNewKey.add(instance.node);
    await this.#pinRefresher.refresh(datacenter, instances, nodesWithNewKey, signal);
    // The list of nodes can lag, and a node that has come or gone must not pass for one whose sidecar has.
    const { sidecars } = registry;
    if (sidecars && (sidecars.size !== instances.length || instances.some(({ node }) => !sidecars.has(node))))
      this.#nodes.forget();
    await ingestInstances(instances, datacenter, registry, intake, clock.nowMs());
  }

  async #readCatalog({ signal, index, waitMs = 0 }: BlockingQueryOptions): Promise<ReadResult<ServiceInstance[]>> {
    const plain = { consistency: "stale", signal } as const;
    if (index === undefined) return readInstances(this.deps.consul, plain);
    const read = await readInstances(this.deps.consul, {
      ...plain,
      index,
      // The query returns in time for the next refresh of the pins.
      waitMs: Math.min(waitMs, this.#pinRefresher.intervalMs),
    });
    const present = new Set(read.value.map(({ node }) => node));
    // Blocking queries use Consul's streaming, which silently omits what the token may not read. A plain read tells
    // whether a missing node is really gone.
    const hasLost = [...(this.deps.registry.sidecars?.keys() ?? [])].some((node) => !present.has(node));
    return hasLost ? readInstances(this.deps.consul, plain) : read;
  }

  /**
   * Notes the instance's beacon, and returns true if its node is new or its key conflicts with the pin. The beacon is
   * not verified here, because it only decides what is read.
   */
  #noteBeacon({ node, meta }: ServiceInstance, datacenter: string): boolean {
    const text = meta[SIGNED_BEACON_META_KEY] ?? "";
    if (this.#lastBeacons.get(node) === text) return false;
    this.#lastBeacons.set(node, text);
    this.#changed.add(node);
    if (this.deps.registry.sidecars?.has(node) !== true) return true;
    const key = readUnverifiedKey(BEACON, Buffer.from(text, "base64"));
    if (key === null) return false;
    const claim = { record: { node, datacenter }, key: { hex: key.toHex() } };
    return this.deps.pins.trustOf(claim).refused === "pin-conflict";
  }
}
