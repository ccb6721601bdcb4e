/**
 * Defines and verifies the file of `proof export`. It contains chains of signed run records, the beacons and the
 * decision that they refer to, the node's key rotations, and each chain's inclusion proof under the node's published
 * Merkle root. A signature, the hash chain or the root covers all of its content, but not its JSON formatting.
 * Verification needs only the file and the pinned keys.
 */
import { isDeepStrictEqual } from "node:util";
import * as json from "../../base/json/json-fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { BEACON, readUnverifiedKey, type Purpose, verifyStatement, type Signed } from "../records/envelope.js";
import { type Field, int, list, matching, message, type RecordOf, optional, toBase64 } from "../../base/fields.js";
import { verifyInclusion } from "../../base/merkle.js";
import { checkChain } from "./proof-chain.js";
import { PROOF, PROOF_AGGREGATE, type ProofAggregate, type ProofSegment } from "./proof-record.js";
import type { Beacon } from "../records/record.js";
import { verifyRotation, ROTATION, type Rotation } from "../records/rotation.js";
import { followRotations, findEarlierKeys } from "../trust/rotation-chain.js";

const base64Field = json.checked<string>("canonical base64", (value) => toBase64(json.bytes.read(value)) === value);
export const sha256HexField = matching(/^[0-9a-f]{64}$/);
export const formatVersionField = int(1, 1);

const rootProofFields = {
  /** A signed ProofAggregate, which contains the root. */
  sealed: base64Field,
  index: int(),
  /** The path has the sibling hashes from the leaf to the root. */
  path: list(sha256HexField),
};
export interface RootProof extends RecordOf<typeof rootProofFields> {}

const chainFields = {
  segments: list(base64Field),
  /**
   * All signed beacons that the chain's run records refer to, in the order of first reference. It is absent if the node
   * did not have all of them at the export.
   */
  beacons: optional(list(base64Field)),
  /** The signed decision that placed the job. */
  decision: optional(base64Field),
  root: optional(message(rootProofFields)),
};
const proofFileFields = {
  v: formatVersionField,
  /** The file has one hash chain of run records per allocation, sorted by allocation ID. */
  chains: list(message(chainFields)),
  /** Each rotation is a pair of envelopes, signed by the old key and by the new key. */
  rotations: list(list(base64Field, 2)),
};
export interface ProofFile extends RecordOf<typeof proofFileFields> {}
export const PROOF_FILE_CODEC = message(proofFileFields);

/**
 * Parses JSON content and restores the canonical order of its properties. Returns undefined if it has extra properties
 * or invalid values.
 */
export function parseStrictly<T>(field: Field<T>, content: unknown): T | undefined {
  const read = json.lenient(field).read(content);
  return isDeepStrictEqual(read, content) ? read : undefined;
}

export type VerifiedChain = ReturnType<typeof verifyChain>;

/** A summary of the signed decision that placed the job on the node. */
export interface VerifiedPlacementDecision {
  id: string;
  /** The signer's public key in hex. It can belong to another node, and the caller decides whether to trust it. */
  deciderKey: string;
  decider: { node: string; datacenter: string };
  decidedAtMs: number;
  /** The node's rank among the `candidates`, from 1. It is above 1 if better nodes refused the job. */
  place: number;
  candidates: number;
  policies: readonly { role: string; name: string; sha256: string }[];
}

/** Verifies a signed decision (src/policy) and returns how it ranks the given node, or why it is invalid. */
export type DecisionVerifier = (
  sealed: Uint8Array,
  node: string,
) => { ok: true; decision: VerifiedPlacementDecision } | { ok: false; detail: string };

export type ProofFileResult = { ok: true; chains: VerifiedChain[] } | VerificationFailure;

/**
 * The first check that a proof file failed. `chain` numbers the allocation's hash chain in the file, and `position` the
 * failing entry. Both count from 1.
 */
export interface VerificationFailure {
  ok: false;
  step: "file" | "rotations" | "signature" | "key" | "chain" | "beacon" | "decision" | "root" | "aggregate";
  chain?: number;
  position?: number;
  detail: string;
}

/** The error that aborts the verification of a proof file, and names the step that failed. */
export class VerificationError extends Error {
  chainNumber: number | undefined;

  constructor(
    readonly step: VerificationFailure["step"],
    detail: string,
    readonly position?: number,
  ) {
    super(detail);
  }
}

/** Runs `verify` and returns its result. If it throws a VerificationError, returns that as a failure instead. */
export function catchVerificationError<T extends object>(verify: () => T): ({ ok: true } & T) | VerificationFailure {
  try {
    return { ok: true, ...verify() };
  } catch (error) {
    if (!(error instanceof VerificationError)) throw error;
    const { step, chainNumber: chain, position, message: detail } = error;
    return omitUndefined({ ok: false as const, step, chain, position, detail });
  }
}

/**
 * Calls `verify` for each allocation's hash chain. If it throws a VerificationError, the error gets that chain's
 * number, counted from 1.
 */
export function verifyEachChain<C, V>(chains: readonly C[], verify: (chain: C, i: number) => V): V[] {
  return chains.map((chain, i) => {
    try {
      return verify(chain, i);
    } catch (error) {
      if (error instanceof VerificationError) error.chainNumber = i + 1;
      throw error;
    }
  });
}

/** The limit is generous, because a node rotates its key only a few times a year. */
const MAX_ROTATIONS = 256;

export function serializeProofFile(file: ProofFile): string {
  return `${JSON.stringify(file, undefined, 1)}\n`;
}

/** Verifies the parsed JSON of a proof file. `trusted` has whole public keys in hex. Never throws. */
export function verifyProofFile(
  content: unknown,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionVerifier,
): ProofFileResult {
  return catchVerificationError(() => ({ chains: verifyProofFileOrThrow(content, trusted, verifyDecision) }));
}

/** Verifies the parsed JSON of a proof file and returns its chains. Throws VerificationError. */
export function verifyProofFileOrThrow(
  content: unknown,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionVerifier,
): VerifiedChain[] {
  const file = parseStrictly(PROOF_FILE_CODEC, content);
  if (file === undefined) throw new VerificationError("file", "is not a proof file");
  if (file.chains.length === 0) throw new VerificationError("file", "contains no run records");
  const { rotations, unreached } = verifyRotations(file.rotations, trusted);
  let before: string | undefined;
  const chains = verifyEachChain(file.chains, (one) => {
    const verified = verifyChain(one, { trusted, rotations, verifyDecision });
    const { allocation } = verified.last.record;
    if (before !== undefined && before >= allocation)
      throw new VerificationError(
        "file",
        `allocation ${allocation} is duplicated or out of order: it follows ${before}`,
      );
    before = allocation;
    return verified;
  });
  if (unreached !== undefined)
    throw new VerificationError("rotations", "the key rotation is not linked to any of the given keys", unreached);
  return chains;
}

/**
 * Verifies only the key rotations that are connected to a trusted key, so that forged ones cost no signature checks.
 * `unreached` is the position of the first unconnected rotation in the file, counted from 1.
 */
function verifyRotations(
  sealed: ProofFile["rotations"],
  trusted: ReadonlySet<string>,
): { rotations: Rotation[]; unreached: number | undefined } {
  if (sealed.length > MAX_ROTATIONS)
    throw new VerificationError("file", `holds ${sealed.length} rotations; at most ${MAX_ROTATIONS}`);
  const reached = new Set(trusted);
  const rotations: Rotation[] = [];
  const waiting = new Map<number, { byOld: Buffer; byNew: Buffer; ends: string[] }>();
  for (const [i, [old = "", next = ""]] of sealed.entries()) {
    const [byOld, byNew] = [Buffer.from(old, "base64"), Buffer.from(next, "base64")];
    const ends = [byOld, byNew].map((seal) => Buffer.from(readUnverifiedKey(ROTATION, seal) ?? "").toString("hex"));
    if (ends.includes("") || ends[0] === ends[1])
      throw new VerificationError("rotations", "the key rotation is not signed by both an old and a new key", i + 1);
    waiting.set(i + 1, { byOld, byNew, ends });
  }
  for (;;) {
    const next = [...waiting].find(([, { ends }]) => ends.some((key) => reached.has(key)));
    if (next === undefined) return { rotations, unreached: waiting.keys().next().value };
    const [position, { ends, ...seals }] = next;
    const verifiedRecords = verifyRotation(seals);
    if (!verifiedRecords.ok)
      throw new VerificationError("rotations", `${verifiedRecords.reason}: ${verifiedRecords.detail}`, position);
    rotations.push(verifiedRecords.rotation);
    waiting.delete(position);
    for (const key of ends) reached.add(key);
  }
}

export interface TrustedKeysAndRotations {
  /** Whole public keys in hex. */
  trusted: ReadonlySet<string>;
  rotations: readonly Rotation[];
}

interface ChainVerificationContext extends TrustedKeysAndRotations {
  verifyDecision: DecisionVerifier;
}

/** The node for which, and the epoch in which, a record was signed. */
type NodeAndEpoch = Pick<ProofSegment, "node" | "datacenter" | "epoch">;

/**
 * Verifies a base64 record's signature and key. `steps` names the step to report for a bad signature and for a bad key.
 */
function verifyNodeRecord<R extends NodeAndEpoch>(
  purpose: Purpose<R>,
  sealed: string,
  trust: TrustedKeysAndRotations,
  steps: readonly [VerificationFailure["step"], VerificationFailure["step"]],
  position?: number,
): Signed<R> {
  const one = verifyStatement(purpose, Buffer.from(sealed, "base64"));
  if (!one.ok) throw new VerificationError(steps[0], `${one.reason}: ${one.detail}`, position);
  const fault = untrustedKeyReason(one.signed, trust);
  if (fault !== undefined) throw new VerificationError(steps[1], fault, position);
  return one.signed;
}

function verifyChain(
  { segments, beacons, decision, root }: RecordOf<typeof chainFields>,
  trust: ChainVerificationContext,
) {
  const verifiedRecords = segments.map((sealed, i) =>
    verifyNodeRecord(PROOF, sealed, trust, ["signature", "key"], i + 1),
  );
  const verdict = checkChain(verifiedRecords);
  if (!verdict.ok) throw new VerificationError("chain", verdict.detail, verdict.position);
  const last = verifiedRecords.at(-1) as Signed<ProofSegment>;
  return omitUndefined({
    last,
    segments: verifiedRecords.length,
    /** The keys (in hex) that signed the chain's run records, in the order of first use. */
    signers: [...new Set(verifiedRecords.map(({ key }) => key.hex))],
    verdict,
    events: verifiedRecords.flatMap(({ record }) => record.events),
    spans: verifiedRecords.flatMap(({ record }) => record.spans),
    /** The node published these beacons while the workload ran. Absent if the file has none. */
    beacons: beacons && verifyBeacons(beacons, verifiedRecords, trust),
    decision: decision === undefined ? undefined : verifyPlacementDecision(decision, last.record, trust),
    /**
     * `position` says which of the chain's run records the node's published Merkle root covers, counted from 1. Absent
     * if no root covered the chain yet.
     */
    root: root && verifyRoot(root, verifiedRecords, trust),
  });
}

function verifyPlacementDecision(
  sealed: string,
  { decisionId, node }: ProofSegment,
  { verifyDecision }: ChainVerificationContext,
): VerifiedPlacementDecision {
  const found = verifyDecision(Buffer.from(sealed, "base64"), node);
  if (!found.ok) throw new VerificationError("decision", found.detail);
  if (found.decision.id === decisionId) return found.decision;
  throw new VerificationError(
    "decision",
    `the file contains decision ${found.decision.id}, but the run record refers to ${decisionId ?? "none"}`,
  );
}

/**
 * Checks that the beacons are exactly those whose hashes the run records contain, and that the same node signed them.
 */
function verifyBeacons(
  beacons: readonly string[],
  verifiedRecords: readonly Signed<ProofSegment>[],
  trust: TrustedKeysAndRotations,
): Beacon[] {
  const named = [...new Map(verifiedRecords.map(({ record }) => [record.beaconHash, record] as const))];
  const records = beacons.map((sealed, i) => {
    const { record, hash } = verifyNodeRecord(BEACON, sealed, trust, ["beacon", "beacon"], i + 1);
    const [expected, segment] = named[i] ?? [];
    if (hash !== expected)
      throw new VerificationError(
        "beacon",
        `the beacon has sha256 ${hash}, but the run record refers to ${expected ?? "no further beacon"}`,
        i + 1,
      );
    if (!isSameNode(record, segment))
      throw new VerificationError("beacon", `a beacon of ${record.datacenter}/${record.node}`, i + 1);
    return record;
  });
  if (records.length === named.length) return records;
  throw new VerificationError(
    "beacon",
    `a beacon is missing: the run record refers to ${named.length}`,
    records.length + 1,
  );
}

/**
 * Checks that the node's signed Merkle root includes one of the chain's run records: the one that was newest when the
 * root was signed.
 */
function verifyRoot(
  { sealed, index, path: hashes }: RootProof,
  verifiedRecords: readonly Signed<ProofSegment>[],
  trust: TrustedKeysAndRotations,
): { aggregate: ProofAggregate; position: number } {
  const { record } = verifyNodeRecord(PROOF_AGGREGATE, sealed, trust, ["root", "root"]);
  if (!isSameNode(record, verifiedRecords[0]?.record))
    throw new VerificationError("root", `a root of ${record.datacenter}/${record.node}`);
  const path = hashes.map((hash) => Buffer.from(hash, "hex"));
  const at = verifiedRecords.findLastIndex(({ hash }) =>
    verifyInclusion(Buffer.from(hash, "hex"), index, record.count, path, Buffer.from(record.root, "hex")),
  );
  if (at === -1) throw new VerificationError("root", "the Merkle root includes none of the run record's segments");
  return { aggregate: record, position: at + 1 };
}

function isSameNode(a: NodeAndEpoch, b: NodeAndEpoch | undefined): boolean {
  return a.node === b?.node && a.datacenter === b.datacenter;
}

/**
 * Returns why the record's key is not trusted, or undefined if it is. A key is valid only in the epochs between the
 * rotation to it and the rotation away from it, so that the holder of a replaced key cannot add later records.
 */
export function untrustedKeyReason(
  { record, key }: Signed<NodeAndEpoch>,
  { trusted, rotations }: TrustedKeysAndRotations,
): string | undefined {
  const own = rotations.filter(({ node, datacenter }) => node === record.node && datacenter === record.datacenter);
  for (const start of trusted) {
    const before = findEarlierKeys(start, own);
    const line = [...before, start, ...followRotations(start, own, before).steps.map(({ newKey }) => newKey)];
    const at = line.indexOf(key.hex);
    if (at === -1) continue;
    const step = (from: number) => own.find(({ oldKey, newKey }) => oldKey === line[from] && newKey === line[from + 1]);
    const [into, out] = [step(at - 1), step(at)];
    if (into !== undefined && record.epoch < into.epoch)
      return `key ${key.hex} is valid only from epoch ${into.epoch}, but the record has epoch ${record.epoch}`;
    if (out !== undefined && record.epoch >= out.epoch)
      return `key ${key.hex} was replaced at epoch ${out.epoch}, but the record has epoch ${record.epoch}`;
    return undefined;
  }
  return `signed by key ${key.hex}, which is neither one of the given keys nor linked to one by a key rotation`;
}
