/**
 * The file of `proof merge`: proof files of many allocations, from whichever nodes, under one Merkle root (RFC 6962),
 * each with its way to it. Of `proof extract`: one of them out of it, which proves by log2 of their number of hashes
 * that it belongs there. Nobody signs the root: it counts for who holds it from somewhere.
 *
 *   leaf i = SHA-256 of `i COUNT\n` and the proof file of allocation i alone, as proofFileText() spells it; in the order of allocations
 *
 * Place and count are in the leaf, because a root alone does not bind them: one way may lead to it from trees of
 * several sizes.
 */
import { createHash } from "node:crypto";
import { int, list, message, type Of, text } from "../records/fields.js";
import { isIncluded, merkleTree } from "../merkle.js";
import {
  type Broken,
  chainsIn,
  type DecisionOpener,
  eachChain,
  Fault,
  exactly,
  hash,
  PROOF_FILE,
  type ProofFile,
  proofFileText,
  type VerifiedChain,
  verdictOf,
  verifyProofFile,
  version,
} from "./proof-file.js";

const proof = {
  allocation: text,
  /** From 0. */
  index: int(),
  /** Beside the way to the root, the lowest first. */
  path: list(hash),
  /** Of this allocation alone. */
  file: PROOF_FILE,
};
const fields = {
  v: version,
  aggregate: message({ count: int(), root: hash }),
  /** All `count` of them, or some. */
  proofs: list(message(proof)),
};
export interface MergedProofs extends Of<typeof fields> {}

/** Of what does not verify as of a proof file; `chain` counts the allocations in this file from 1. */
export type MergedVerdict = { ok: true; aggregate: MergedProofs["aggregate"]; chains: VerifiedChain[] } | Broken;

/** Matched by code. */
export class MergeError extends Error {
  override readonly name = "MergeError";
  constructor(
    readonly code: "unverified" | "contradiction" | "no-proof" | "ambiguous" | "damaged-proof",
    message: string,
  ) {
    super(message);
  }
}

export function mergedFileText(merged: MergedProofs): string {
  return `${JSON.stringify(merged, undefined, 1)}\n`;
}

/** Whether this is the JSON of a file of merge or extract, sound or not. */
export function isMerged(content: unknown): boolean {
  return typeof content === "object" && content !== null && "aggregate" in content;
}

export interface MergeInput {
  /** What errors call it. */
  name: string;
  /** The JSON of a proof file. */
  content: unknown;
}

/**
 * The same whatever the order of the files. Throws MergeError: one does not verify, or two tell an allocation
 * differently.
 */
export function mergeProofs(
  inputs: readonly MergeInput[],
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionOpener,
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
    const { chains, rotations } = exactly(PROOF_FILE, content) as ProofFile;
    for (const [i, chain] of chains.entries()) {
      const { allocation } = (verdict.chains[i] as VerifiedChain).last.record;
      const file: ProofFile = { v: 1, chains: [chain], rotations };
      const other = found.get(allocation);
      if (other !== undefined && proofFileText(other.file) !== proofFileText(file)) {
        throw new MergeError(
          "contradiction",
          `allocation ${allocation} is in ${other.name} and, not the same, in ${name}: leave the older one out`,
        );
      }
      found.set(allocation, { file, name });
    }
  }
  const files = [...found].sort(([a], [b]) => (a < b ? -1 : 1)).map(([allocation, { file }]) => ({ allocation, file }));
  const { root, proofs } = merkleTree(files.map(({ file }, index) => leafOf(file, index, files.length)));
  return {
    v: 1,
    aggregate: { count: files.length, root: hexOf(root) },
    proofs: files.map(({ allocation, file }, index) => ({
      allocation,
      index,
      path: (proofs[index] ?? []).map(hexOf),
      file,
    })),
  };
}

/**
 * `workload`: an allocation ID, of which eight characters are enough. Throws MergeError; verifies nothing but the place
 * under the root.
 */
export function extractProof(content: unknown, workload: string): MergedProofs {
  const merged = mergedIn(content);
  if (merged === undefined) throw new MergeError("damaged-proof", "is not a file of `proof merge`");
  const found = merged.proofs.filter(({ allocation }) => workload.length >= 8 && allocation.startsWith(workload));
  const [proof] = found;
  if (proof === undefined)
    throw new MergeError("no-proof", `no allocation ${workload} among the ${merged.proofs.length} of the file`);
  if (found.length > 1)
    throw new MergeError("ambiguous", `${workload} is the beginning of ${found.length} allocation IDs`);
  if (!isUnder(proof, merged.aggregate))
    throw new MergeError("damaged-proof", `allocation ${proof.allocation} does not stand under the root of its file`);
  return { ...merged, proofs: [proof] };
}

/** `root`: hex of one that the reader holds. Never throws. */
export function verifyMerged(
  content: unknown,
  root: string | undefined,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionOpener,
): MergedVerdict {
  return verdictOf(() => {
    const merged = mergedIn(content);
    if (merged === undefined) throw new Fault("file", "is not a file of proofs under a root");
    const { aggregate, proofs } = merged;
    if (root !== undefined && root !== aggregate.root)
      throw new Fault("aggregate", `root ${aggregate.root}; the one that you gave is ${root}`);
    const chains = eachChain(proofs, (proof, i) => {
      const [chain, ...more] = chainsIn(proof.file, trusted, verifyDecision);
      if (chain === undefined || more.length > 0) throw new Fault("aggregate", "more than one allocation at one place");
      const { allocation } = chain.last.record;
      if (allocation !== proof.allocation)
        throw new Fault("aggregate", `named ${proof.allocation}; it is of ${allocation}`);
      const before = proofs[i - 1];
      if (before !== undefined && (before.allocation >= allocation || before.index >= proof.index))
        throw new Fault("aggregate", `allocation ${allocation} stands after ${before.allocation}`);
      if (isUnder(proof, aggregate)) return chain;
      const place = `number ${proof.index} of the ${aggregate.count}`;
      throw new Fault("aggregate", `is not ${place} under root ${aggregate.root}`);
    });
    return { aggregate, chains };
  });
}

export function leafOf(file: ProofFile, index: number, count: number): Uint8Array {
  return createHash("sha256").update(`${index} ${count}\n`).update(proofFileText(file)).digest();
}

function isUnder(
  { file, index, path }: MergedProofs["proofs"][number],
  { count, root }: MergedProofs["aggregate"],
): boolean {
  const bytes = (hex: string) => Buffer.from(hex, "hex");
  return isIncluded(leafOf(file, index, count), index, count, path.map(bytes), bytes(root));
}

function mergedIn(content: unknown): MergedProofs | undefined {
  const merged = exactly(message(fields), content);
  return merged?.proofs.length === 0 ? undefined : merged;
}

function hexOf(hash: Uint8Array): string {
  return Buffer.from(hash).toString("hex");
}
