/**
 * Remembers what came of verifying other nodes' records, so that each is verified once. Beacons (record-intake.ts),
 * states (state-store.ts) and key rotations (rotation-reader.ts) go the same way:
 *
 *   1. The same contents at the same place keep their result, until time or trust can change it.
 *   2. verifyRecord() checks size, key, signature, payload, place and age (beacon/records/envelope.ts). Rotations have
 *      no age: verifyRotation().
 *   3. The reader checks what else must agree: readable copies, order, trust.
 */
import { hash } from "node:crypto";
import { parseSignedDocument } from "../../beacon/records/consul-documents.js";
import { STATE, verifyRecord, type VerifyResult } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import type { Rejection, RejectReason } from "../../beacon/records/rejection.js";

type Contents = readonly (string | Uint8Array)[];

/** This host's clock may have been wrong. */
const BY_TIME: ReadonlySet<RejectReason> = new Set(["issued-in-future", "expired"]);
/** Another pin or another allow-list can change these; the last one, that the newer record was forgotten. */
const BY_TRUST: ReadonlySet<RejectReason> = new Set([
  "unpinned",
  "pin-conflict",
  "id-collision",
  "superseded-key",
  "superseded",
]);

/** Step 1, for one kind of record. */
export class ReceivedRecords<T extends { ok: true }> {
  /** By place; what was read last is at the end. */
  readonly #results = new Map<string, { contents: string; trust: string; result: T | Rejection }>();

  constructor(
    /** For a reader that never calls `keepOnly`: how many places are remembered. */
    private readonly maxPlaces = Infinity,
    /** Another text after each change of pins or lists. */
    private readonly trustVersion: () => string = () => "",
    /** Whether an accepted record is still held by who accepted it. If not, it is verified anew. */
    private readonly isHeld: (result: T) => boolean = () => true,
  ) {}

  /** `contents` is all that the result depends on. `isNew` is false if the same contents had the same result before. */
  read(place: string, contents: Contents, verify: () => T | Rejection): { result: T | Rejection; isNew: boolean } {
    const now = { contents: contents.map((part) => hash("sha256", part, "base64")).join(), trust: this.trustVersion() };
    const before = this.#results.get(place);
    const isSame = before?.contents === now.contents;
    const result = isSame && !this.#canChange(before.result, before.trust !== now.trust) ? before.result : verify();
    this.#results.delete(place);
    this.#results.set(place, { result, ...now });
    if (this.#results.size > this.maxPlaces) this.#results.delete(this.#results.keys().next().value ?? "");
    return { result, isNew: !isSame || reasonOf(before.result) !== reasonOf(result) };
  }

  /** Forgets what was read at other places. */
  keepOnly(places: { has(place: string): boolean }): void {
    for (const place of this.#results.keys()) if (!places.has(place)) this.#results.delete(place);
  }

  #canChange(result: T | Rejection, hasTrustChanged: boolean): boolean {
    if (result.ok) return !this.isHeld(result);
    return BY_TIME.has(result.reason) || (hasTrustChanged && BY_TRUST.has(result.reason));
  }
}

/** The state at one node's place in KV, for what only asks who signed it, and when. Without `nowMs` its age is no fault. */
export function readStored(
  entry: { value: Uint8Array } | null,
  { node, datacenter }: { node: string; datacenter: string },
  nowMs?: number,
): VerifyResult<NodeState> {
  const sealed = parseSignedDocument(entry?.value ?? new Uint8Array())?.sealed ?? new Uint8Array();
  const at = nowMs === undefined ? { nowMs: 0, skewMs: Number.POSITIVE_INFINITY } : { nowMs };
  return verifyRecord(STATE, sealed, { ...at, node, datacenter });
}

function reasonOf(result: { ok: true } | Rejection): string {
  return result.ok ? "" : result.reason;
}
