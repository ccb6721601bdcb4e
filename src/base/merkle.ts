/**
 * Merkle trees as in RFC 6962 (Certificate Transparency), section 2.1, with SHA-256. Leaves and inner nodes are hashed
 * with different prefixes, so that one cannot pass for the other.
 */
import { createHash } from "node:crypto";

export const HASH_BYTES = 32;
const LEAF_PREFIX = Uint8Array.of(0);
const NODE_PREFIX = Uint8Array.of(1);

/** Returns the root hash. The root of an empty tree is the hash of the empty string, as the RFC says. */
export function merkleRoot(leaves: readonly Uint8Array[]): Uint8Array {
  if (leaves.length === 0) return sha256();
  const [only] = leaves;
  if (leaves.length === 1 && only !== undefined) return sha256(LEAF_PREFIX, only);
  const at = splitPoint(leaves.length);
  return sha256(NODE_PREFIX, merkleRoot(leaves.slice(0, at)), merkleRoot(leaves.slice(at)));
}

/** Returns the sibling hashes on the path from leaf `index` to the root. Throws RangeError if there is no such leaf. */
export function inclusionProof(leaves: readonly Uint8Array[], index: number): Uint8Array[] {
  const proof = merkleTree(leaves).proofs[index];
  if (proof === undefined) throw new RangeError(`no leaf ${index} of ${leaves.length}`);
  return proof;
}

/** Computes the root and the inclusion proof of every leaf in one pass over the tree. */
export function merkleTree(leaves: readonly Uint8Array[]): { root: Uint8Array; proofs: Uint8Array[][] } {
  if (leaves.length <= 1) return { root: merkleRoot(leaves), proofs: leaves.map(() => []) };
  const at = splitPoint(leaves.length);
  const [left, right] = [merkleTree(leaves.slice(0, at)), merkleTree(leaves.slice(at))];
  for (const proof of left.proofs) proof.push(right.root);
  for (const proof of right.proofs) proof.push(left.root);
  return { root: sha256(NODE_PREFIX, left.root, right.root), proofs: [...left.proofs, ...right.proofs] };
}

/** Verifies that `leaf` is number `index` of `count` leaves under `root` (RFC 9162, section 2.1.3.2). Never throws. */
export function verifyInclusion(
  leaf: Uint8Array,
  index: number,
  count: number,
  proof: readonly Uint8Array[],
  root: Uint8Array,
): boolean {
  if (!(Number.isSafeInteger(index) && Number.isSafeInteger(count) && index >= 0 && index < count)) return false;
  if (proof.some(({ length }) => length !== HASH_BYTES)) return false;
  let at = index;
  let last = count - 1;
  let hash = sha256(LEAF_PREFIX, leaf);
  for (const sibling of proof) {
    if (last === 0) return false;
    if (at % 2 === 1 || at === last) {
      hash = sha256(NODE_PREFIX, sibling, hash);
      while (at % 2 === 0 && at !== 0) [at, last] = [Math.floor(at / 2), Math.floor(last / 2)];
    } else hash = sha256(NODE_PREFIX, hash, sibling);
    [at, last] = [Math.floor(at / 2), Math.floor(last / 2)];
  }
  return last === 0 && Buffer.compare(hash, root) === 0;
}

/** Returns the largest power of two that is less than `count`. */
function splitPoint(count: number): number {
  return 2 ** Math.ceil(Math.log2(count) - 1);
}

function sha256(...parts: Uint8Array[]): Uint8Array {
  const hash = createHash("sha256");
  for (const part of parts) hash.update(part);
  return Uint8Array.from(hash.digest());
}
