/**
 * Verifies every beacon that arrives through Consul's catalog or a user event, and offers it to the registry of nodes.
 */
import { describeMetaMismatch } from "../../../beacon/records/consul-documents.js";
import {
  BEACON,
  readUnverifiedKey,
  type Signed,
  type Verified,
  verifyRecord,
  verifyStatement,
} from "../../../beacon/records/envelope.js";
import type { Beacon } from "../../../beacon/records/record.js";
import { isUntimely, reject, type Rejection } from "../../../beacon/records/rejection.js";
import type { AdmissionResult, Carrier, Registry } from "../../../beacon/trust/registry.js";
import type { Clock } from "../../../runtime/clock.js";
import { VerificationCache } from "./verification-cache.js";

export interface RecordIntakeObserver {
  accepted(carrier: Carrier, node: string, change: "new" | "newer"): void;
  rejected(carrier: Carrier, node: string | undefined, rejection: Rejection): void;
  /**
   * Gets each beacon with a valid signature, before its key is compared with the pin and its sequence number with the
   * last one.
   */
  verified?(verified: Verified<Beacon>, carrier: Carrier): void;
  /** Gets each beacon that has a valid signature but is expired or issued in the future. */
  untimely?(signed: Signed<Beacon>, carrier: Carrier): void;
}

export interface RecordOrigin {
  carrier: Carrier;
  datacenter: string;
  /** The beacon was found in this node's catalog entry. Absent for an event. */
  node?: string;
  /** The beacon came with this service metadata, whose readable values must match the signed ones. */
  meta?: Readonly<Record<string, string>>;
}

type AcceptedBeacon = Extract<AdmissionResult, { ok: true }>;

/** The cache has room for each node of the largest supported cluster. */
const MAX_CACHE_ENTRIES = 10_000;

export class RecordIntake {
  /** Events have their own cache, so that a flood of invented keys cannot evict the catalog's results. */
  readonly #caches: Record<"catalog" | "events", VerificationCache<AcceptedBeacon>>;

  constructor(
    private readonly registry: Registry,
    private readonly clock: Clock,
    private readonly observer: RecordIntakeObserver,
  ) {
    const isHeld = ({ entry }: AcceptedBeacon) => registry.byNode(entry.verified.record.node) !== undefined;
    const records = () => new VerificationCache(MAX_CACHE_ENTRIES, () => registry.trustVersion, isHeld);
    this.#caches = { catalog: records(), events: records() };
  }

  /** Verifies a beacon and offers it to the registry. Returns undefined if it was already accepted from this origin. */
  accept(bytes: Uint8Array, origin: RecordOrigin): AdmissionResult | undefined {
    const { carrier, node, meta } = origin;
    const [records, at] =
      node === undefined
        ? [this.#caches.events, Buffer.from(readUnverifiedKey(BEACON, bytes) ?? "").toString("hex")]
        : [this.#caches.catalog, node];
    const { result, isNew } = records.read(at, [bytes, JSON.stringify(meta ?? {})], () => this.#verify(bytes, origin));
    if (result.ok && !isNew) return undefined;
    if (node !== undefined) this.registry.recordCatalogResult(node, result);
    if (result.ok) {
      if (result.change !== "duplicate")
        this.observer.accepted(carrier, result.entry.verified.record.node, result.change);
    } else if (isNew) this.observer.rejected(carrier, node, result);
    return result;
  }

  #verify(bytes: Uint8Array, origin: RecordOrigin): AdmissionResult {
    const { registry, clock, observer } = this;
    const checked = verifyRecord(BEACON, bytes, { nowMs: clock.nowMs(), ...origin });
    if (!checked.ok) {
      if (isUntimely(checked)) {
        const statement = verifyStatement(BEACON, bytes);
        if (statement.ok) observer.untimely?.(statement.signed, origin.carrier);
      }
      return checked;
    }
    const mismatch = origin.meta === undefined ? undefined : describeMetaMismatch(origin.meta, checked.verified);
    if (mismatch !== undefined) return reject("readable-mismatch", mismatch);
    observer.verified?.(checked.verified, origin.carrier);
    return registry.admit(checked.verified, origin.carrier, clock.monoMs());
  }
}
