/**
 * Caches the results of verifying other nodes' records, so that each is verified once. The same contents from the same
 * location keep their result, unless the time or a change of trust could alter it. Beacons (record-intake.ts), states
 * (state-store.ts) and key rotations (rotation-reader.ts) each have such a cache.
 */
import { hash } from "node:crypto";
import { parseSignedDocument } from "../../../beacon/records/consul-documents.js";
import { STATE, verifyRecord, type VerifyResult } from "../../../beacon/records/envelope.js";
import type { NodeState } from "../../../beacon/records/record.js";
import { isUntimely, type Rejection, type RejectReason } from "../../../beacon/records/rejection.js";

type RecordContents = readonly (string | Uint8Array)[];

/** The rejections that are cached only until the pins or the allow-list change. */
const TRUST_DEPENDENT_REASONS: ReadonlySet<RejectReason> = new Set([
  "unpinned",
  "pin-conflict",
  "id-collision",
  "superseded-key",
  "superseded",
]);

/** Caches the verification results of one kind of record, by the location from which each was read. */
export class VerificationCache<T extends { ok: true }> {
  /** Keyed by location, with the most recently read one last. */
  readonly #results = new Map<string, { contents: string; trust: string; result: T | Rejection }>();

  constructor(
    /** The cache evicts its least recently read entry above this size. A caller that uses `keepOnly` needs no limit. */
    private readonly maxEntries = Infinity,
    /** Returns a string that changes whenever the pins or the allow-list change. */
    private readonly trustVersion: () => string = () => "",
    /** Returns false if the caller has dropped an accepted record, which must then be verified again. */
    private readonly isHeld: (result: T) => boolean = () => true,
  ) {}

  /**
   * Returns the cached result, or calls `verify`. `contents` must include all that the result depends on. `isNew` is
   * false if the same contents had the same result before.
   */
  read(
    location: string,
    contents: RecordContents,
    verify: () => T | Rejection,
  ): { result: T | Rejection; isNew: boolean } {
    const now = { contents: contents.map((part) => hash("sha256", part, "base64")).join(), trust: this.trustVersion() };
    const before = this.#results.get(location);
    const isSame = before?.contents === now.contents;
    const result =
      isSame && !this.#needsNewVerification(before.result, before.trust !== now.trust) ? before.result : verify();
    this.#results.delete(location);
    this.#results.set(location, { result, ...now });
    if (this.#results.size > this.maxEntries) this.#results.delete(this.#results.keys().next().value ?? "");
    return { result, isNew: !isSame || rejectionReason(before.result) !== rejectionReason(result) };
  }

  /** Evicts every entry whose location is not in `locations`. */
  keepOnly(locations: { has(location: string): boolean }): void {
    for (const location of this.#results.keys()) if (!locations.has(location)) this.#results.delete(location);
  }

  #needsNewVerification(result: T | Rejection, hasTrustChanged: boolean): boolean {
    if (result.ok) return !this.isHeld(result);
    return isUntimely(result) || (hasTrustChanged && TRUST_DEPENDENT_REASONS.has(result.reason));
  }
}

/** Verifies the signature of a state from KV, without checking trust. Its age is checked only if `nowMs` is given. */
export function verifyStoredState(
  entry: { value: Uint8Array } | null,
  { node, datacenter }: { node: string; datacenter: string },
  nowMs?: number,
): VerifyResult<NodeState> {
  const sealed = parseSignedDocument(entry?.value ?? new Uint8Array())?.sealed ?? new Uint8Array();
  const at = nowMs === undefined ? { nowMs: 0, skewMs: Number.POSITIVE_INFINITY } : { nowMs };
  return verifyRecord(STATE, sealed, { ...at, node, datacenter });
}

function rejectionReason(result: { ok: true } | Rejection): string {
  return result.ok ? "" : result.reason;
}
