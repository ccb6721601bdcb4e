/**
 * Takes all readings of this node. Readings that are costly or change slowly are cached. A value that could not be read
 * is absent, and the reason is logged at debug level.
 */
import type { Logger } from "pino";
import type { Clock } from "../../runtime/clock.js";
import { measured, type NodeReader, type Reading, type Readings, unmeasured } from "./reading.js";
import type { NodeAllocation, NomadApi, NomadNode } from "../../agents/nomad/api.js";
import { detectCapabilities } from "./capabilities.js";
import { toRecordCoordinate } from "../../beacon/quality/coordinate.js";
import type { NodeSummary } from "../../beacon/quality/node-summary.js";
import { wholeUs } from "../../beacon/records/codecs/beacon-codec.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { NodeCoordinate, AgentSelf, ConsulApi } from "../../agents/consul/api.js";
import { type LatencyEstimate, readCoordinate, readLatencyEstimate } from "./coordinates.js";
import { type HostRuntimePaths, type HostRuntimes, detectHostRuntimes } from "./host.js";
import { readLocalNomad, CachingNomad } from "./local-nomad.js";
import { NomadClientMemory } from "./nomad-client.js";
import type { PriceSource } from "./price.js";
import { queueDepthOf, sampleSerfBacklog, totalQueueLength, workloadsOf } from "./workloads.js";

/**
 * Readings that change slowly are cached this long: Consul updates coordinates at most every 15 s, and devices rarely
 * change.
 */
const SLOW_READING_TTL_MS = 15_000;
/**
 * While probes measure the latency, Consul's coordinate is cached this long, because it is then only copied into the
 * state record.
 */
const COORDINATE_TTL_MS = 60_000;
/**
 * A further sample of Serf's queues has a short timeout, because the agent has just responded and must not delay the
 * measurement.
 */
const QUEUE_SAMPLE_TIMEOUT_MS = 1_000;

/**
 * Measures the values that a feature adds to this node's beacon. `agent` is undefined while Consul does not respond,
 * and `client` while Nomad does not.
 */
export type FeatureReader = (
  agent: AgentSelf | undefined,
  allocations: Reading<readonly NodeAllocation[]>,
  signal: AbortSignal,
  client?: NomadNode,
) => Promise<Partial<Readings>>;

export interface LocalNodeReaderDeps {
  consul: Pick<ConsulApi, "coordinate" | "members" | "self">;
  nomad: NomadApi;
  /** True if the sidecar reaches Nomad through its task's socket. */
  usesTaskApi?: boolean;
  price: PriceSource;
  hostname: string;
  hostPaths: HostRuntimePaths;
  /** The text is empty if there is no fallback. */
  fallbackZone: string;
  extraCapabilities: readonly string[];
  /** Returns the latency, jitter and loss that this node's probes measured, or undefined while no peer is probed. */
  probeSummary: () => NodeSummary | undefined;
  extraReaders: readonly FeatureReader[];
  clock: Clock;
  random: () => number;
  logger: Logger;
}

/** `own` is this node's Consul coordinate. `estimate` is set only while no peer is probed. */
interface CoordinateReading {
  own: NodeCoordinate;
  estimate?: LatencyEstimate;
}

export class LocalNodeReader implements NodeReader {
  #coordinate: { value: CoordinateReading; atMs: number } | undefined;
  #host: { value: HostRuntimes; atMs: number } | undefined;
  #queues: { value: AgentSelf["serfQueues"]; atMs: number } | undefined;
  #hasOwnZone = false;
  readonly #nomad: CachingNomad;
  readonly #nomadClient: NomadClientMemory;

  constructor(private readonly deps: LocalNodeReaderDeps) {
    this.#nomad = new CachingNomad(deps.nomad, deps.clock, deps.usesTaskApi);
    this.#nomadClient = new NomadClientMemory(deps);
  }

  async read(self: AgentSelf | undefined, signal: AbortSignal): Promise<Readings> {
    try {
      return await this.#read(self, signal);
    } catch (error) {
      if (!signal.aborted) throw error;
      return { capabilities: [] }; // The sidecar is stopping, and the result is not used.
    }
  }

  async #read(self: AgentSelf | undefined, signal: AbortSignal): Promise<Readings> {
    const { price, hostname, extraCapabilities, logger } = this.deps;
    const identity = self === undefined ? { hostname } : { hostname, consulNode: self.nodeName };
    const [coordinate, local, host, serfQueues] = await Promise.all([
      this.#readCoordinate(self, signal),
      readLocalNomad(this.#nomad, identity, { signal }),
      this.#readHost(),
      self === undefined ? undefined : this.#readQueues(self, signal),
    ]);
    this.#nomadClient.observe(local.node);
    const microUsd = price.read();
    const agent = serfQueues === undefined ? unmeasured("consul-absent") : measured({ serfQueues });
    const queue = queueDepthOf(agent, local);
    const workloads = workloadsOf(local.allocations);
    const detected = detectCapabilities(local.node, host, extraCapabilities);
    const zone = this.#zoneOf(self, this.#nomadClient.node);
    const all = {
      coordinate,
      "queue depth": queue,
      workloads,
      price: microUsd,
    };
    for (const [reading, found] of Object.entries(all)) logger.debug({ reading, ...found }, "reading");
    logger.debug({ nomad: local.node.reason ?? "answers", ...detected }, "reading of capabilities");
    const readings: Readings = omitUndefined({
      capabilities: detected.names,
      ...this.#networkQuality(coordinate.value),
      queueDepth: queue.value?.total,
      serfQueueDepth: queue.value?.serf,
      nomadNodeId: local.node.value?.id,
      nomadDownSinceMs: this.#nomadClient.downSinceMs,
      // The loss of a Consul server matters, whatever Nomad has run beside it.
      isDrained: (this.#nomadClient.isDrained && self?.isServer === false) || undefined,
      zone,
      rack: self?.rack,
      workloads: workloads.value,
      priceMicroUsdPerGb: microUsd.value,
      isDefaultPrice: (microUsd.value !== undefined && price.isDefault) || undefined,
    });
    for (const read of this.deps.extraReaders)
      Object.assign(readings, await read(self, local.allocations, signal, local.node.value));
    return readings;
  }

  /** The fallback does not replace the zone of an agent that is only down, because that would sign wrong prices. */
  #zoneOf(consul: AgentSelf | undefined, nomad: Pick<NomadNode, "zone"> | undefined): string | undefined {
    const zone = consul?.zone ?? nomad?.zone;
    if (zone !== undefined || (consul !== undefined && nomad !== undefined)) this.#hasOwnZone = zone !== undefined;
    return this.#hasOwnZone ? zone : this.deps.fallbackZone || undefined;
  }

  /**
   * Returns the latency, jitter and loss from the probes. Consul's estimate is used only while no peer is probed, so a
   * node whose peers do not reply has no latency, even if its old coordinate looks good.
   */
  #networkQuality({ own, estimate }: Partial<CoordinateReading> = {}): Pick<
    Readings,
    "latency" | "zoneLatencyUs" | "jitterUs" | "lossRatio" | "coordinate"
  > {
    const summary = this.deps.probeSummary();
    if (summary !== undefined) this.deps.logger.debug({ reading: "probes", value: summary }, "reading");
    const us = summary === undefined ? estimate?.rttUs : summary.latencyUs;
    const source = summary === undefined ? "estimated" : "measured";
    return omitUndefined({
      coordinate: own && toRecordCoordinate(own),
      latency: us === undefined ? undefined : ({ us: wholeUs(us), source } as const),
      zoneLatencyUs: summary?.zoneLatencyUs === undefined ? undefined : wholeUs(summary.zoneLatencyUs),
      jitterUs: summary?.jitterUs === undefined ? undefined : wholeUs(summary.jitterUs),
      lossRatio: summary?.lossRatio,
    });
  }

  async #readCoordinate(self: AgentSelf | undefined, signal: AbortSignal): Promise<Reading<CoordinateReading>> {
    if (self === undefined) return unmeasured("consul-absent");
    const { clock, consul, random, probeSummary } = this.deps;
    const isProbing = probeSummary() !== undefined;
    const cached = this.#coordinate;
    const ageMs = cached === undefined ? Infinity : clock.monoMs() - cached.atMs;
    if (
      cached !== undefined &&
      (isProbing ? ageMs < COORDINATE_TTL_MS : ageMs < SLOW_READING_TTL_MS && cached.value.estimate !== undefined)
    )
      return measured(cached.value);
    const own = await readCoordinate(consul, self.nodeName, { signal });
    this.#coordinate = undefined;
    if (own.value === undefined) return own;
    const estimate = isProbing ? undefined : (await readLatencyEstimate(consul, own.value, random, { signal })).value;
    this.#coordinate = { value: omitUndefined({ own: own.value, estimate }), atMs: clock.monoMs() };
    return measured(this.#coordinate.value);
  }

  /** Returns the lengths of the Serf queues. A non-empty queue is sampled several times, so that result is cached. */
  async #readQueues(self: AgentSelf, signal: AbortSignal): Promise<AgentSelf["serfQueues"]> {
    const { clock, consul } = this.deps;
    if (totalQueueLength(self.serfQueues) === 0) return self.serfQueues;
    if (this.#queues === undefined || clock.monoMs() - this.#queues.atMs >= SLOW_READING_TTL_MS) {
      this.#queues = {
        value: await sampleSerfBacklog(
          self,
          () => consul.self({ signal, timeoutMs: QUEUE_SAMPLE_TIMEOUT_MS }),
          clock,
          signal,
        ),
        atMs: clock.monoMs(),
      };
    }
    return this.#queues.value;
  }

  async #readHost(): Promise<HostRuntimes> {
    const { clock, hostPaths } = this.deps;
    if (this.#host === undefined || clock.monoMs() - this.#host.atMs >= SLOW_READING_TTL_MS) {
      this.#host = { value: await detectHostRuntimes(hostPaths), atMs: clock.monoMs() };
    }
    return this.#host.value;
  }
}
