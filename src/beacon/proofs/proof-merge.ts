/**
 * Implements `proof merge` and `proof extract`. Merging puts the proof files of many allocations, from any nodes, under
 * one Merkle root (RFC 6962). Extracting returns one of them with its inclusion proof. Nobody signs the root, so it is
 * useful only to a reader who got it from a trusted source.
 *
 * Leaves are sorted by allocation ID. Leaf i is the SHA-256 of the line `i COUNT` and the serialized proof file of
 * allocation i alone. The leaf includes the index and the count because the root does not bind them: one path can be
 * valid in trees of several sizes.
 */
import { createHash } from "node:crypto";
import { int, list, message, type RecordOf, text, toHex } from "../../base/fields.js";
import { verifyInclusion, merkleTree } from "../../base/merkle.js";
import {
  type VerificationFailure,
  verifyProofFileOrThrow,
  type DecisionVerifier,
  verifyEachChain,
  VerificationError,
  parseStrictly,
  sha256HexField,
  PROOF_FILE_CODEC,
  type ProofFile,
  serializeProofFile,
  type VerifiedChain,
  catchVerificationError,
  verifyProofFile,
  formatVersionField,
} from "./proof-file.js";

const allocationProofFields = {
  allocation: text,
  /** The leaf's index counts from 0. */
  index: int(),
  /** The path has the sibling hashes from the leaf to the root. */
  path: list(sha256HexField),
  /** A proof file that contains only this allocation's run records. */
  file: PROOF_FILE_CODEC,
};
const mergedProofsFields = {
  v: formatVersionField,
  aggregate: message({ count: int(), root: sha256HexField }),
  /**
   * A file of `proof merge` has the proofs of all `aggregate.count` allocations, and a file of `proof extract` has one.
   */
  proofs: list(message(allocationProofFields)),
};
export interface MergedProofs extends RecordOf<typeof mergedProofsFields> {}

/** In a failure, `chain` is the position of the allocation in the merged file, counted from 1. */
export type MergedProofsResult =
  | { ok: true; aggregate: MergedProofs["aggregate"]; chains: VerifiedChain[] }
  | VerificationFailure;

/** Callers distinguish the causes of this error by `code`. */
export class MergeError extends Error {
  override readonly name = "MergeError";
  constructor(
    readonly code: "unverified" | "contradiction" | "no-proof" | "ambiguous" | "damaged-proof",
    message: string,
  ) {
    super(message);
  }
}

export function serializeMergedProofs(merged: MergedProofs): string {
  return `${JSON.stringify(merged, undefined, 1)}\n`;
}

/** Returns whether parsed JSON looks like a file of `proof merge` or `proof extract`. Does not validate it. */
export function looksLikeMergedProofs(content: unknown): boolean {
  return typeof content === "object" && content !== null && "aggregate" in content;
}

export interface ProofFileToMerge {
  /** Error messages use this name for the file. */
  name: string;
  /** The parsed JSON of a proof file. */
  content: unknown;
}

/**
 * Merges the files, with the same result in any order. Throws MergeError if a file fails verification, or two files
 * differ about one allocation.
 */
export function mergeProofs(
  inputs: readonly ProofFileToMerge[],
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionVerifier,
): MergedProofs {
  const found = new Map<string, { file: ProofFile; name: string }>();
  for (const { name, content } of inputs) {
    const verdict = verifyProofFile(content, trusted, verifyDecision);
    if (!verdict.ok) {
      const at =
        verdict.chain === undefined
          ? ""
          : ` (chain ${verdict.chain}${verdict.position === undefined ? "" : `, entry ${verdict.position}`})`;
      throw new MergeError("unverified", `${name} does not verify: ${verdict.step}${at}: ${verdict.detail}`);
    }
    const { chains, rotations } = parseStrictly(PROOF_FILE_CODEC, content) as ProofFile;
    for (const [i, chain] of chains.entries()) {
      const { allocation } = (verdict.chains[i] as VerifiedChain).last.record;
      const file: ProofFile = { v: 1, chains: [chain], rotations };
      const other = found.get(allocation);
      if (other !== undefined && serializeProofFile(other.file) !== serializeProofFile(file)) {
        throw new MergeError(
          "contradiction",
          `allocation ${allocation} has different records in ${other.name} and ${name}: leave out the older file`,
        );
      }
      found.set(allocation, { file, name });
    }
  }
  const files = [...found].sort(([a], [b]) => (a < b ? -1 : 1)).map(([allocation, { file }]) => ({ allocation, file }));
  const { root, proofs } = merkleTree(files.map(({ file }, index) => hashMerkleLeaf(file, index, files.length)));
  return {
    v: 1,
    aggregate: { count: files.length, root: toHex(root) },
    proofs: files.map(({ allocation, file }, index) => ({
      allocation,
      index,
      path: (proofs[index] ?? []).map(toHex),
      file,
    })),
  };
}

/**
 * Extracts the proof of one allocation. `workload` is its ID, or at least the first eight characters. Checks only the
 * inclusion proof, not the signatures. Throws MergeError.
 */
export function extractProof(content: unknown, workload: string): MergedProofs {
  const merged = parseMergedProofs(content);
  if (merged === undefined) throw new MergeError("damaged-proof", "is not a file of `proof merge`");
  const found = merged.proofs.filter(({ allocation }) => workload.length >= 8 && allocation.startsWith(workload));
  const [proof] = found;
  if (proof === undefined)
    throw new MergeError("no-proof", `no allocation ${workload} among the ${merged.proofs.length} of the file`);
  if (found.length > 1)
    throw new MergeError("ambiguous", `${workload} is the beginning of ${found.length} allocation IDs`);
  if (!isIncludedInMerkleRoot(proof, merged.aggregate))
    throw new MergeError("damaged-proof", `allocation ${proof.allocation} is not included in the file's Merkle root`);
  return { ...merged, proofs: [proof] };
}

/** Verifies a merged or extracted file. If `root` (in hex) is given, the file must have that root. Never throws. */
export function verifyMergedProofs(
  content: unknown,
  root: string | undefined,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionVerifier,
): MergedProofsResult {
  return catchVerificationError(() => {
    const merged = parseMergedProofs(content);
    if (merged === undefined)
      throw new VerificationError("file", "is not a file from `proof merge` or `proof extract`");
    const { aggregate, proofs } = merged;
    if (root !== undefined && root !== aggregate.root)
      throw new VerificationError("aggregate", `root ${aggregate.root}; the one that you gave is ${root}`);
    const chains = verifyEachChain(proofs, (proof, i) => {
      const [chain, ...more] = verifyProofFileOrThrow(proof.file, trusted, verifyDecision);
      if (chain === undefined || more.length > 0)
        throw new VerificationError("aggregate", "an entry must contain exactly one allocation");
      const { allocation } = chain.last.record;
      if (allocation !== proof.allocation)
        throw new VerificationError(
          "aggregate",
          `the entry for allocation ${proof.allocation} contains the records of ${allocation}`,
        );
      const before = proofs[i - 1];
      if (before !== undefined && (before.allocation >= allocation || before.index >= proof.index))
        throw new VerificationError(
          "aggregate",
          `allocation ${allocation} is duplicated or out of order: it follows ${before.allocation}`,
        );
      if (isIncludedInMerkleRoot(proof, aggregate)) return chain;
      const place = `entry ${proof.index} of ${aggregate.count}`;
      throw new VerificationError(
        "aggregate",
        `the Merkle root ${aggregate.root} does not include this allocation as ${place}`,
      );
    });
    return { aggregate, chains };
  });
}

export function hashMerkleLeaf(file: ProofFile, index: number, count: number): Uint8Array {
  return createHash("sha256").update(`${index} ${count}\n`).update(serializeProofFile(file)).digest();
}

function isIncludedInMerkleRoot(
  { file, index, path }: MergedProofs["proofs"][number],
  { count, root }: MergedProofs["aggregate"],
): boolean {
  const bytes = (hex: string) => Buffer.from(hex, "hex");
  return verifyInclusion(hashMerkleLeaf(file, index, count), index, count, path.map(bytes), bytes(root));
}

function parseMergedProofs(content: unknown): MergedProofs | undefined {
  const merged = parseStrictly(message(mergedProofsFields), content);
  return merged?.proofs.length === 0 ? undefined : merged;
}
