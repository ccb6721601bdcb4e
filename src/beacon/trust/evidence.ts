/**
 * Builds and verifies evidence: signed records that one honest process with one key cannot have produced. They are kept
 * so that anybody can check them, even after they expire. Pure.
 *
 * - equivocation: One key signed two different records with the same epoch and sequence. This convinces any reader.
 * - id-collision: Another key has the 8-byte ID of a pinned key. Such a key takes deliberate effort to compute.
 * - duplicate-process: One key signed for two nodes, or its records' times contradict their order. Only the key's owner
 * can be sure, because a clock that was set back looks the same to others.
 */
import { BEACON, verifyStatement, STATE, type Signed } from "../records/envelope.js";
import { matching, name, stringEnum, type Field } from "../../base/fields.js";
import { beaconId } from "../records/keys.js";
import { type Beacon, compareRecordOrder, type NodeState } from "../records/record.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import * as json from "../../base/json/json-fields.js";

export const CONTRADICTION_KINDS = ["equivocation", "id-collision", "duplicate-process"] as const;
export type ContradictionKind = (typeof CONTRADICTION_KINDS)[number];

type SignedRecord = Signed<Beacon | NodeState>;

export interface EvidenceRecord {
  purpose: "beacon" | "state";
  sealed: Uint8Array;
}

export interface Contradiction {
  kind: ContradictionKind;
  /** The node that the later of the contradicting records names. */
  node: string;
  datacenter: string;
  /**
   * The earlier record is first. If two keys have the same short ID and no record by the pinned key is known, the list
   * has only the other key's record.
   */
  records: readonly EvidenceRecord[];
  /** If two keys have the same 8-byte ID (`id-collision`), this is the one that was pinned first, in hex. */
  pinnedKey?: string;
}

export interface Evidence extends Contradiction {
  seenAtMs: number;
}

export function equivocation(
  purpose: EvidenceRecord["purpose"],
  earlier: SignedRecord,
  later: SignedRecord,
): Contradiction {
  return createContradiction("equivocation", later, [earlier], purpose);
}

export function idCollision(
  pinnedKey: string,
  pinnedRecord: Signed<Beacon> | undefined,
  newcomer: Signed<Beacon>,
): Contradiction {
  return {
    ...createContradiction("id-collision", newcomer, pinnedRecord === undefined ? [] : [pinnedRecord]),
    pinnedKey,
  };
}

export function duplicateProcessEvidence(own: Signed<Beacon>, other: Signed<Beacon>): Contradiction {
  return createContradiction("duplicate-process", other, [own]);
}

/**
 * Returns whether the records' times contradict their (epoch, sequence) order, or two different records share a
 * sequence.
 */
export function isOutOfOrder(a: SignedRecord, b: SignedRecord): boolean {
  const order = compareRecordOrder(a.record, b.record);
  return order === 0
    ? a.hash !== b.hash
    : order < 0
      ? a.record.issuedAtMs > b.record.issuedAtMs
      : a.record.issuedAtMs < b.record.issuedAtMs;
}

export type EvidenceResult = { ok: true; records: readonly SignedRecord[] } | { ok: false; reason: string };

/** Checks the signatures, and that the records contradict each other as `kind` says. Never throws. */
export function verifyEvidence(evidence: Contradiction): EvidenceResult {
  const records: SignedRecord[] = [];
  for (const { purpose, sealed } of evidence.records) {
    const result = purpose === "beacon" ? verifyStatement(BEACON, sealed) : verifyStatement(STATE, sealed);
    if (!result.ok) return { ok: false, reason: `${result.reason}: ${result.detail}` };
    records.push(result.signed);
  }
  const [first, second] = records;
  const named = records.at(-1)?.record;
  if (named?.node !== evidence.node || named.datacenter !== evidence.datacenter)
    return { ok: false, reason: `none of its records is for ${evidence.node}` };
  if (evidence.kind === "id-collision") return verifyIdCollision(evidence.pinnedKey ?? "", records);
  if (first === undefined || second === undefined || records.length > 2)
    return { ok: false, reason: "it must have two records" };
  if (first.key.hex !== second.key.hex) return { ok: false, reason: "two keys signed the records" };
  const isDuplicateProcess = first.record.node !== second.record.node || isOutOfOrder(first, second);
  const contradicts =
    evidence.kind === "duplicate-process" ? isDuplicateProcess : isEquivocation(evidence, first, second);
  return contradicts
    ? { ok: true, records }
    : { ok: false, reason: "the records do not conflict: a single process could have signed both" };
}

function isEquivocation({ records: [a, b] }: Contradiction, first: SignedRecord, second: SignedRecord): boolean {
  const isSameNode = first.record.node === second.record.node && first.record.datacenter === second.record.datacenter;
  // Both records must be of one type, because a beacon and a state that were signed together have the same sequence.
  return (
    isSameNode &&
    a?.purpose === b?.purpose &&
    compareRecordOrder(first.record, second.record) === 0 &&
    first.hash !== second.hash
  );
}

function verifyIdCollision(pinnedKey: string, records: readonly SignedRecord[]): EvidenceResult {
  const [newcomer, pinnedRecord] = [records.at(-1), records.length > 1 ? records[0] : undefined];
  const isCollidingKey =
    newcomer !== undefined &&
    newcomer.key.hex !== pinnedKey &&
    newcomer.beaconId === beaconId(Buffer.from(pinnedKey, "hex"));
  const isByPinnedKey = pinnedRecord === undefined || pinnedRecord.key.hex === pinnedKey;
  return isCollidingKey && isByPinnedKey && records.length < 3
    ? { ok: true, records }
    : { ok: false, reason: "the records do not show two different keys with the same key ID" };
}

export function evidenceDocument({
  kind,
  node,
  datacenter,
  seenAtMs,
  pinnedKey,
  records,
}: Evidence): Record<string, unknown> {
  return omitUndefined({
    v: 1,
    kind,
    node,
    datacenter,
    seenAt: new Date(seenAtMs).toISOString(),
    pinnedKey,
    records: records.map(({ purpose, sealed }) => ({ purpose, sealed: Buffer.from(sealed).toString("base64") })),
  });
}

const base64Text = matching(/^[\w+/=-]*$/);
const sealedBytes = json.field((value) => Buffer.from(base64Text.read(json.string.read(value)), "base64"));
const dateAsMs = json.field((value) => json.signedNumber.read(Date.parse(String(value))));
const evidenceTable = json.object({
  kind: stringEnum(CONTRADICTION_KINDS),
  node: name,
  datacenter: name,
  pinnedKey: json.optional(matching(/^[0-9a-f]{64}$/)),
  seenAtMs: json.at("seenAt", dateAsMs),
  records: json.array(json.object({ purpose: stringEnum(["beacon", "state"]), sealed: sealedBytes })),
});

/** Reads an evidence document without verifying it. */
export const storedEvidence: Field<Evidence> = json.versioned(evidenceTable);

function createContradiction(
  kind: ContradictionKind,
  later: SignedRecord,
  earlier: readonly SignedRecord[],
  purpose: EvidenceRecord["purpose"] = "beacon",
): Contradiction {
  const { node, datacenter } = later.record;
  return { kind, node, datacenter, records: [...earlier, later].map(({ sealed }) => ({ purpose, sealed })) };
}
