/**
 * Writes this node's network state and measurements to the dynamic metadata of its Nomad client, so that jobs can use
 * them in constraints and affinities. The values are not signed.
 *
 * The keys begin with `unique.`, or else each value would create a computed node class in Nomad's schedulers. The units
 * are milliseconds, percent and US dollars per 10^9 bytes. An unknown value has no key.
 *
 * Each write makes Nomad evaluate jobs. So at the publish interval the writer only compares, and repairs what is lost or
 * has drifted. It changes nothing while a stuck job holds the client.
 */
import { knownPrice } from "../../beacon/records/prices.js";
import type { NetworkState } from "../../beacon/records/consul-documents.js";
import { bandwidthKbit, type Beacon, freeBandwidthKbit } from "../../beacon/records/record.js";
import type { Backoff } from "../../runtime/limits/backoff.js";
import type { Cadence } from "../self/cadence.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import type { NodeMeta, NomadCallOptions } from "../../agents/nomad/api.js";
import { type Hold, holdText } from "../../agents/nomad/steering/stuck-job.js";
import { beaconChangeDetector, type Deadband, sideOutsideDeadband } from "./significance.js";
import { TokenBucket } from "../../runtime/limits/token-bucket.js";
import { ThrottledWriter, type WriteOutcome } from "./throttled-writer.js";

/** The timeout is short, so that a hanging write does not delay the shutdown. */
const WRITE_TIMEOUT_MS = 2_000;

/** These values are noisy, and count as unchanged within their band. All others must be equal. */
const TOLERANCES: Readonly<Record<string, Deadband>> = {
  "unique.ibrl.latency_ms": { absolute: 0.5, relative: 0.2 },
  "unique.ibrl.jitter_ms": { absolute: 0.5, relative: 0.5 },
  "unique.ibrl.packet_loss": { absolute: 0.25, relative: 0.25 },
  "unique.ibrl.bandwidth_free_mbit": { absolute: 1, relative: 0.1 },
};

class NoNomadNodeError extends Error {
  override readonly name = "NoNomadNodeError";
  readonly code = "no-nomad-node";
}

class HeldClientError extends Error {
  override readonly name = "HeldClientError";
  readonly code = "held-client";
}

export interface NodeMetadataWriterDeps {
  /** Reads a client's metadata from Nomad's servers. Rejects with NomadError. */
  get: (nodeId: string, signal: AbortSignal) => Promise<ReadonlyMap<string, string>>;
  /** Rejects with NomadError. */
  holdsOn: (nodeId: string, signal: AbortSignal) => Promise<readonly Hold[]>;
  /** Rejects with NomadError. */
  set: (nodeId: string, meta: NodeMeta, options: NomadCallOptions) => Promise<void>;
  self: Pick<Self, "records" | "nomadNode"> & {
    cadence: Pick<Cadence, "publishIntervalMs" | "writesPerS" | "writeBurst">;
  };
  diagnosis: Pick<OwnDiagnosis, "current">;
  clock: Pick<Clock, "monoMs">;
  random: () => number;
  backoff: Backoff;
  observer: (outcome: WriteOutcome | "unchanged" | "removed", error?: unknown) => void;
}

export class NodeMetadataWriter {
  readonly #writer: ThrottledWriter<Beacon>;
  readonly #budget: TokenBucket;
  /** Metadata was last sent to the Nomad client with this ID, so `remove` must clear it there. */
  #nodeId: string | undefined;
  #writtenState: NetworkState | undefined;
  /** A hold can last for days, and every sidecar may be waiting, so each asks only once per publish interval. */
  #heldUntilMs = -Infinity;

  constructor(private readonly deps: NodeMetadataWriterDeps) {
    const { writesPerS, writeBurst } = deps.self.cadence;
    // Nomad gets the same write rate as Consul, but a token bucket of its own, because it has its own Raft log.
    this.#budget = new TokenBucket(writesPerS, writeBurst);
    const beaconChanged = beaconChangeDetector();
    this.#writer = new ThrottledWriter({
      hasChanged: (before, now, monoMs) =>
        beaconChanged(before, now, monoMs) || deps.diagnosis.current?.state !== this.#writtenState,
      budget: this.#budget,
      backoff: deps.backoff,
      random: deps.random,
      monoMs: () => deps.clock.monoMs(),
    });
  }

  /** Deletes the metadata, unless the client is held. Call it after the last `offer` has ended. Never rejects. */
  async remove(): Promise<void> {
    if (this.#nodeId === undefined) return;
    const none = Object.fromEntries(Object.keys(toNodeMeta(undefined)).map((key) => [key, null]));
    await this.#write(this.#nodeId, none, AbortSignal.timeout(WRITE_TIMEOUT_MS)).then(
      () => this.deps.observer("removed"),
      (error: unknown) => this.deps.observer("failed", error),
    );
  }

  /** Writes the newest values if a write is due. Never rejects. */
  async offer(signal: AbortSignal): Promise<void> {
    const { get, self, diagnosis, clock, observer } = this.deps;
    const { records } = self;
    if (records === undefined || clock.monoMs() < this.#heldUntilMs) return;
    const beacon = withoutEstimatedLatency(records.beacon.record);
    const { publishIntervalMs, writesPerS, writeBurst } = self.cadence;
    this.#budget.setRate(writesPerS, writeBurst);
    try {
      let isUnchanged = false;
      const outcome = await this.#writer.offer(beacon, publishIntervalMs, async (reason) => {
        const nodeId = self.nomadNode;
        if (nodeId === undefined) throw new NoNomadNodeError(`no Nomad client of ${beacon.node} answers`);
        this.#nodeId = nodeId;
        const state = diagnosis.current?.state;
        const meta = toNodeMeta(beacon, state);
        isUnchanged = reason === "interval" && isShown(meta, await get(nodeId, signal));
        if (!isUnchanged) await this.#write(nodeId, meta, signal);
        this.#writtenState = state;
      });
      observer(isUnchanged ? "unchanged" : outcome);
    } catch (error) {
      if (!signal.aborted) observer("failed", error);
    }
  }

  async #write(nodeId: string, meta: NodeMeta, signal: AbortSignal): Promise<void> {
    const { holdsOn, set, self, clock } = this.deps;
    const holds = await holdsOn(nodeId, signal);
    if (holds.length > 0) {
      this.#heldUntilMs = clock.monoMs() + self.cadence.publishIntervalMs;
      throw new HeldClientError(holdText(holds));
    }
    // The signal does not abort the write, because an aborted write could still arrive after the removal.
    await set(nodeId, meta, { timeoutMs: WRITE_TIMEOUT_MS });
  }
}

function isShown(wanted: NodeMeta, shown: ReadonlyMap<string, string>): boolean {
  return Object.entries(wanted).every(([key, value]) => {
    const [before, tolerance] = [Number(shown.get(key)), TOLERANCES[key]];
    if (value === null || tolerance === undefined || Number.isNaN(before)) return value === (shown.get(key) ?? null);
    return sideOutsideDeadband(before, Number(value), tolerance) === undefined;
  });
}

/** Drops an estimated latency, because workloads must not be placed by estimates. */
function withoutEstimatedLatency(beacon: Beacon): Beacon {
  if (beacon.latency?.source !== "estimated") return beacon;
  const { latency: _, ...rest } = beacon;
  return rest;
}

/** Returns all metadata keys. An unknown value is null, which makes Nomad delete the key. */
export function toNodeMeta(beacon: Partial<Beacon> | undefined, state?: NetworkState): NodeMeta {
  const { latency, jitterUs, lossRatio, queueDepth, priceMicroUsdPerGb } = beacon ?? {};
  return {
    "unique.ibrl.state": state ?? null,
    "unique.ibrl.latency_ms": formatScaled(latency?.us, 3),
    "unique.ibrl.jitter_ms": formatScaled(jitterUs, 3),
    "unique.ibrl.packet_loss": formatScaled(lossRatio === undefined ? undefined : lossRatio * 1e6, 4),
    "unique.ibrl.queue_depth": formatScaled(queueDepth, 0),
    "unique.ibrl.price_per_gb": formatScaled(priceMicroUsdPerGb, 6),
    "unique.ibrl.price_set": priceMicroUsdPerGb === undefined ? null : String(knownPrice(beacon) !== undefined),
    "unique.ibrl.bandwidth_mbit": formatScaled(bandwidthKbit(beacon ?? {}), 3),
    "unique.ibrl.bandwidth_free_mbit": formatScaled(freeBandwidthKbit(beacon ?? {}), 3),
  };
}

/** Divides `value` by 10^digits and formats it without trailing zeros. */
function formatScaled(value: number | undefined, digits: number): string | null {
  return value === undefined ? null : String(Number((value / 10 ** digits).toFixed(digits)));
}
