/**
 * Reads the whole cluster while somebody asks this sidecar for it (audience.ts): a blocking query on the catalog, and
 * the pins in KV. All records go to the intake.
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

/**
 * If the catalog must be read node by node, each read costs Consul's servers a request for each node, so it is read
 * less often.
 */
const NODE_BY_NODE_RESTS = 30;
/** A large cluster always has news. Its catalog is read again when somebody asks, and otherwise after this time. */
const REST_PER_NODE_MS = 30;
/** Older than any. With it, the local agent answers at once from its own copy. Without one it asks the servers for all. */
const ANY_INDEX = "1";
/** Doubled up to the publish interval, so that a node that never writes its pin costs little. */
const PINS_AGAIN_MS = 1_000;

export class Watcher {
  #filled = false;
  #onFilled: (() => void)[] = [];
  /** Nodes with another record in the catalog than at the last `takeChanged()`. */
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
  /** By node: the beacon in its metadata whose key was compared with its pin. */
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

  /** Every Consul node, followed while this runs. Rejects with ConsulError. */
  nodes(): Promise<readonly CatalogNode[]> {
    return this.#nodes.read(this.#watching);
  }

  /** Resolves when the catalog was read, and again if that was some time ago. Rejects only if nobody asks any more. */
  async current(): Promise<void> {
    if (!this.#filled) return new Promise((resolve) => this.#onFilled.push(resolve));
    const nowMs = this.deps.clock.monoMs();
    const askedMs = this.#askedMs ?? nowMs;
    // After a rest, Consul's answer may be on its way. If it takes longer, there is no news.
    if (askedMs - this.#readMs >= this.#leastMs && nowMs - askedMs < this.#leastMs)
      await this.#reread({ signal: this.#watching, index: ANY_INDEX });
  }

  /** Nodes that wrote a record since the last call. */
  takeChanged(): ReadonlySet<string> {
    const changed = this.#changed;
    this.#changed = new Set();
    return changed;
  }

  /** Nobody asks any more. Pins stay. */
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
    // After a failure there is no rest.
    const restMs = () => (this.#askedMs === undefined ? (registry.sidecars?.size ?? 0) * REST_PER_NODE_MS : 0);
    const apartMs = () => Math.max(this.#leastMs, restMs());
    return watchBlocking(clock, apartMs, read, take, { backoff, onResult: observer.catalogRead })(signal);
  }

  /** Reads everything again, after a gap in the events or an edit of this reader's pins. Rejects only if aborted. */
  resync(signal: AbortSignal): Promise<void> {
    this.#pinsForMs = 0;
    return this.#reread({ signal });
  }

  /** Between two reads. */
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
    // Blocking queries use Consul's streaming, which leaves out what the token may not read without saying so.
    const hasLost = [...(this.deps.registry.sidecars?.keys() ?? [])].some((node) => !present.has(node));
    return hasLost ? readInstances(this.deps.consul, plain) : read;
  }

  /**
   * Pins are read if a node or its key is new, and once each publish interval to notice a changed one. They are read
   * again sooner if that failed, or if a node has no pin yet: until then its records are not trusted.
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

  /** By the metadata, which is not verified: it decides what is read, never what is trusted. */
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
