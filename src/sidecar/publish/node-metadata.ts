/**
 * Writes this node's state and measured values to the dynamic metadata of its Nomad client, so that any Nomad job can use them in
 * a constraint or an affinity. Not signed. The keys begin with `unique.`: otherwise each value would make a computed
 * node class of its own, for which Nomad's schedulers keep state. Units as in listings: milliseconds, percent, US
 * dollars for 10^9 bytes. An unknown value has no key.
 */
import type { NetworkState } from "../../beacon/records/consul-documents.js";
import { bandwidthKbit, type Beacon, freeBandwidthKbit } from "../../beacon/records/record.js";
import type { Backoff } from "../../runtime/backoff.js";
import type { Cadence } from "../self/cadence.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../self/self.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import type { NodeMeta, NomadCallOptions } from "../../agents/nomad/api.js";
import { beaconMovement } from "./significance.js";
import { TokenBucket } from "../../runtime/token-bucket.js";
import { ThrottledWriter, type WriteOutcome } from "./throttled-writer.js";

/** A write that hangs must not delay the sidecar's end. */
const WRITE_MS = 2_000;

class NoNomadNodeError extends Error {
  override readonly name = "NoNomadNodeError";
  readonly code = "no-nomad-node";
}

export class NodeMetadata {
  readonly #writer: ThrottledWriter<Beacon>;
  readonly #budget: TokenBucket;
  /** The client that may have metadata of ours. */
  #nodeId: string | undefined;
  /** As it was written last. */
  #state: NetworkState | undefined;

  constructor(
    private readonly deps: {
      /** Rejects with NomadError. */
      set: (nodeId: string, meta: NodeMeta, options: NomadCallOptions) => Promise<void>;
      self: Pick<Self, "records" | "nomadNode"> & {
        cadence: Pick<Cadence, "publishIntervalMs" | "writesPerS" | "writeBurst">;
      };
      diagnosis: Pick<OwnDiagnosis, "current">;
      clock: Pick<Clock, "monoMs">;
      random: () => number;
      backoff: Backoff;
      observer: (outcome: WriteOutcome | "removed", error?: unknown) => void;
    },
  ) {
    const { writesPerS, writeBurst } = deps.self.cadence;
    // The same limit as for Consul, counted apart: these writes go to the Raft log of Nomad's servers.
    this.#budget = new TokenBucket(writesPerS, writeBurst);
    const beaconMoved = beaconMovement();
    this.#writer = new ThrottledWriter({
      moved: (before, now, monoMs) => beaconMoved(before, now, monoMs) || deps.diagnosis.current?.state !== this.#state,
      budget: this.#budget,
      backoff: deps.backoff,
      random: deps.random,
      monoMs: () => deps.clock.monoMs(),
    });
  }

  /** Once nothing is offered any more. Never rejects. */
  async remove(): Promise<void> {
    if (this.#nodeId === undefined) return;
    const none = Object.fromEntries(Object.keys(metaOf(undefined)).map((key) => [key, null]));
    await this.deps.set(this.#nodeId, none, { timeoutMs: WRITE_MS }).then(
      () => this.deps.observer("removed"),
      (error: unknown) => this.deps.observer("failed", error),
    );
  }

  /** Writes the newest values if a write is due. Never rejects. */
  async offer(signal: AbortSignal): Promise<void> {
    const { set, self, diagnosis, observer } = this.deps;
    const { records } = self;
    if (records === undefined) return;
    const beacon = measuredOnly(records.beacon.record);
    const { publishIntervalMs, writesPerS, writeBurst } = self.cadence;
    this.#budget.setRate(writesPerS, writeBurst);
    try {
      observer(
        await this.#writer.offer(beacon, publishIntervalMs, async () => {
          const nodeId = self.nomadNode;
          if (nodeId === undefined) throw new NoNomadNodeError(`no Nomad client of ${beacon.node} answers`);
          this.#nodeId = nodeId;
          const state = diagnosis.current?.state;
          // Not cut off by the signal: a write that arrives after the removal would stay.
          await set(nodeId, metaOf(beacon, state), { timeoutMs: WRITE_MS });
          this.#state = state;
        }),
      );
    } catch (error) {
      if (!signal.aborted) observer("failed", error);
    }
  }
}

/** Without estimates: work is not placed by them. */
function measuredOnly(beacon: Beacon): Beacon {
  if (beacon.latency?.source !== "estimated") return beacon;
  const { latency: _, ...rest } = beacon;
  return rest;
}

/** Every key that there is. */
export function metaOf(beacon: Partial<Beacon> | undefined, state?: NetworkState): NodeMeta {
  const { latency, jitterUs, lossRatio, queueDepth, priceMicroUsdPerGb } = beacon ?? {};
  return {
    "unique.ibrl.state": state ?? null,
    "unique.ibrl.latency_ms": decimal(latency?.us, 3),
    "unique.ibrl.jitter_ms": decimal(jitterUs, 3),
    "unique.ibrl.packet_loss": decimal(lossRatio === undefined ? undefined : lossRatio * 1e6, 4),
    "unique.ibrl.queue_depth": decimal(queueDepth, 0),
    "unique.ibrl.price_per_gb": decimal(priceMicroUsdPerGb, 6),
    "unique.ibrl.bandwidth_mbit": decimal(bandwidthKbit(beacon ?? {}), 3),
    "unique.ibrl.bandwidth_free_mbit": decimal(freeBandwidthKbit(beacon ?? {}), 3),
  };
}

/** `value` in units of 10^-digits. */
function decimal(value: number | undefined, digits: number): string | null {
  return value === undefined ? null : String(Number((value / 10 ** digits).toFixed(digits)));
}
