/**
 * Watches the whole cluster while there is demand for it (on-demand-watch.ts). It runs a blocking query on the catalog,
 * keeps the pins up to date, and passes all beacons to the intake.
 */
import { META_SEALED } from "../../beacon/records/consul-documents.js";
import { BEACON, keyIn } from "../../beacon/records/envelope.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import type { Registry } from "../../beacon/trust/registry.js";
import type { Backoff } from "../../runtime/backoff.js";
import { learnPins, readInstances, takeIn } from "./catalog.js";
import type { Clock } from "../../runtime/clock.js";
import { watchBlocking, type BlockingQueryOptions } from "../../runtime/loops.js";
import type { Cadence } from "../self/cadence.js";
import type { Self } from "../self/self.js";
import type { WatchTelemetry } from "./watch-telemetry.js";
import {
  type CatalogNode,
  type ConsulApi,
  ConsulError,
  type Read,
  type ServiceInstance,
} from "../../agents/consul/api.js";
import { NO_INDEX, requireComplete } from "../../agents/consul/complete-read.js";
import { type BlockingQuery, WatchedList } from "../../runtime/watched-list.js";
import type { RecordIntake } from "./record-intake.js";
import type { RotationReader } from "./rotation-reader.js";

/** The read interval grows by this factor if the catalog must be read with one request per node. */
const NODE_BY_NODE_RESTS = 30;
/** A large catalog changes constantly, so the watch pauses this long per node. `current()` reads it sooner. */
const REST_PER_NODE_MS = 30;
/** With this old index, the local agent responds at once from its cache. Without an index it asks the servers. */
const ANY_INDEX = "1";
/** The retry interval doubles up to the publish interval, so that a node that never writes its pin costs little. */
const PINS_AGAIN_MS = 1_000;

export class Watcher {
  #filled = false;
  #onFilled: (() => void)[] = [];
  /** These nodes have published a new beacon since the last `takeChanged()`. */
  #changed = new Set<string>();
  /** When the pins were read last, and after how long they are read again. */
  #pinsAtMs = Number.NEGATIVE_INFINITY;
  #pinsForMs = 0;
  /** When the catalog was read last. */
  #readMs = Number.NEGATIVE_INFINITY;
  /** Since when Consul is to answer as soon as it has news; undefined during a rest. */
  #askedMs: number | undefined;
  /** How much longer than usual two reads are apart. */
  #rests = 1;
  /** The map holds the last beacon seen in each node's service metadata, in base64. */
  readonly #looked = new Map<string, string>();

  readonly #nodes: WatchedList<readonly CatalogNode[]>;
  #watching = AbortSignal.abort();

  constructor(
    private readonly deps: {
      consul: ConsulApi;
      clock: Clock;
      backoff: Backoff;
      registry: Registry;
      pins: PinStore;
      rotations: RotationReader;
      intake: RecordIntake;
      observer: WatchTelemetry["watcher"];
      self: { nodeRef: Self["nodeRef"]; cadence: Pick<Cadence, "catalogReadMs" | "publishIntervalMs"> };
    },
  ) {
    const read: BlockingQuery<readonly CatalogNode[]> = (options) =>
      requireComplete(deps.consul.nodes({ ...options, consistency: "stale" }), "catalog.nodes", "node:read");
    this.#nodes = new WatchedList(read, deps.clock, () => {});
  }

  /** Returns all Consul nodes, including those without a sidecar. Rejects with ConsulError. */
  nodes(): Promise<readonly CatalogNode[]> {
    return this.#nodes.read(this.#watching);
  }

  /** Waits for the first read of the catalog, or rereads it if it is stale. Rejects only if the watch has stopped. */
  async current(): Promise<void> {
    if (!this.#filled) return new Promise((resolve) => this.#onFilled.push(resolve));
    const nowMs = this.deps.clock.monoMs();
    const askedMs = this.#askedMs ?? nowMs;
    // A query that has just started may be about to respond. One that blocks for longer shows that nothing changed.
    if (askedMs - this.#readMs >= this.#leastMs && nowMs - askedMs < this.#leastMs)
      await this.#reread({ signal: this.#watching, index: ANY_INDEX });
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
    this.deps.registry.forget();
    this.#looked.clear();
    this.#changed.clear();
    this.#filled = false;
  }

  /** Reads the catalog until the signal aborts. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, backoff, observer, registry } = this.deps;
    this.#watching = signal;
    this.#rests = 1;
    const read = (options: BlockingQueryOptions) => {
      this.#askedMs = clock.monoMs();
      return this.#readCatalog(options);
    };
    const take = async ({ value, index }: Read<ServiceInstance[]>) => {
      this.#rests = index === NO_INDEX ? NODE_BY_NODE_RESTS : 1;
      await this.#take(value, signal);
      this.#readMs = clock.monoMs();
      this.#askedMs = undefined;
      for (const node of this.#looked.keys()) if (registry.sidecars?.has(node) !== true) this.#looked.delete(node);
      this.#filled = true;
      for (const resolve of this.#onFilled.splice(0)) resolve();
    };
    // A failed query is retried without this pause.
    const restMs = () => (this.#askedMs === undefined ? (registry.sidecars?.size ?? 0) * REST_PER_NODE_MS : 0);
    const apartMs = () => Math.max(this.#leastMs, restMs());
    return watchBlocking(clock, apartMs, read, take, { backoff, onResult: observer.catalogRead })(signal);
  }

  /**
   * Rereads the catalog and the pins, after a gap in the events or an edit of the local pins. Rejects only if aborted.
   */
  resync(signal: AbortSignal): Promise<void> {
    this.#pinsForMs = 0;
    return this.#reread({ signal });
  }

  get #leastMs(): number {
    return this.deps.self.cadence.catalogReadMs * this.#rests;
  }

  async #reread(following: BlockingQueryOptions): Promise<void> {
    const { signal } = following;
    const { clock, observer } = this.deps;
    try {
      const { value } = await this.#readCatalog(following);
      await this.#take(value, signal);
      this.#readMs = clock.monoMs();
      observer.catalogRead(undefined);
    } catch (error) {
      if (signal.aborted) throw error;
      observer.catalogRead(error);
    }
  }

  async #take(instances: readonly ServiceInstance[], signal: AbortSignal): Promise<void> {
    const { self, registry, intake, clock } = this.deps;
    const datacenter = self.nodeRef?.datacenter;
    if (datacenter === undefined) return;
    await this.#learnPins(datacenter, instances, signal);
    await takeIn(instances, datacenter, registry, intake, clock.nowMs());
  }

  async #readCatalog({ signal, index, waitMs = 0 }: BlockingQueryOptions): Promise<Read<ServiceInstance[]>> {
    const plain = { consistency: "stale", signal } as const;
    if (index === undefined) return readInstances(this.deps.consul, plain);
    const read = await readInstances(this.deps.consul, {
      ...plain,
      index,
      waitMs: Math.min(waitMs, this.#pinsForMs),
    });
    const present = new Set(read.value.map(({ node }) => node));
    // Blocking queries use Consul's streaming, which silently omits what the token may not read. A plain read tells
    // whether a missing node is really gone.
    const hasLost = [...(this.deps.registry.sidecars?.keys() ?? [])].some((node) => !present.has(node));
    return hasLost ? readInstances(this.deps.consul, plain) : read;
  }

  /**
   * Reads the pins if a node or its key is new, and otherwise once per publish interval. It retries sooner after a
   * failure, or while a node has no pin, because that node's records are not trusted until then.
   */
  async #learnPins(datacenter: string, instances: readonly ServiceInstance[], signal: AbortSignal): Promise<void> {
    const { consul, clock, pins, rotations, observer, self } = this.deps;
    const isNew = instances.filter((instance) => this.#showsNewKey(instance, datacenter)).length > 0;
    if (!isNew && clock.monoMs() - this.#pinsAtMs < this.#pinsForMs) return;
    const againMs = Math.min(
      self.cadence.publishIntervalMs,
      isNew ? PINS_AGAIN_MS : Math.max(PINS_AGAIN_MS, 2 * this.#pinsForMs),
    );
    try {
      const { followed, lacks } = await learnPins(
        consul,
        datacenter,
        { pins, rotations },
        { consistency: "stale", signal },
      );
      this.#pinsForMs = instances.some(({ node }) => pins.awaits(node, datacenter))
        ? againMs
        : self.cadence.publishIntervalMs;
      observer.pinsRead(lacks);
      observer.followed(followed);
    } catch (error) {
      if (signal.aborted || !(error instanceof ConsulError)) throw error;
      this.#pinsForMs = againMs;
      observer.pinsRead(error);
    }
    this.#pinsAtMs = clock.monoMs();
  }

  /**
   * Notes the instance's beacon, and returns true if its node is new or its key conflicts with the pin. The beacon is
   * not verified here, because it only decides what is read.
   */
  #showsNewKey({ node, meta }: ServiceInstance, datacenter: string): boolean {
    const text = meta[META_SEALED] ?? "";
    if (this.#looked.get(node) === text) return false;
    this.#looked.set(node, text);
    this.#changed.add(node);
    if (this.deps.registry.sidecars?.has(node) !== true) return true;
    const key = keyIn(BEACON, Buffer.from(text, "base64"));
    if (key === null) return false;
    const claim = { record: { node, datacenter }, key: { hex: Buffer.from(key).toString("hex") } };
    return this.deps.pins.trustOf(claim).refused === "pin-conflict";
  }
}
