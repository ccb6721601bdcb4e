/**
 * Decides which of a node's key rotations are followed from a trusted key. The result does not depend on the order in
 * which the rotations were read. Pure.
 *
 *   K0 --epoch 7--> K1 --epoch 9--> K2          The chain is followed to K2, because the epochs rise.
 *   K1 --epoch 9--> K2 and K1 --epoch 9--> K3   This is a fork: K1 signed twice, so no key after it is trusted.
 *   K2 --epoch 11--> K0                         This loop is ignored, because an old key cannot come back.
 */
import type { Rotation } from "../records/rotation.js";
import { groupByKey } from "../../base/group-by.js";

export interface RotationChain {
  /** The rotations are in order, beginning at the trusted key. */
  steps: readonly Rotation[];
  /** Present if the chain's last key was rotated to two different keys. */
  fork?: readonly [Rotation, Rotation];
}

/** Follows the rotations from the trusted key `from` (in hex). It never returns to one of the node's former keys. */
export function followRotations(
  from: string,
  rotations: readonly Rotation[],
  formerKeys: readonly string[] = [],
): RotationChain {
  const steps: Rotation[] = [];
  const seen = new Set([...formerKeys, from]);
  let at = from;
  // The epoch at which `from` came into use is taken only from rotations by the node's own former keys. Anybody who has
  // stolen `from` could sign a rotation to it from a key of their own.
  let epoch = Math.max(
    0,
    ...rotations
      .filter(({ oldKey, newKey }) => newKey === from && formerKeys.includes(oldKey))
      .map((step) => step.epoch),
  );
  for (;;) {
    const next = rotations.filter(
      (rotation) => rotation.oldKey === at && rotation.epoch > epoch && !seen.has(rotation.newKey),
    );
    const [first] = next;
    if (first === undefined) return { steps };
    const other = next.find(({ newKey }) => newKey !== first.newKey);
    if (other !== undefined) return { steps, fork: sortedPair(first, other) };
    // If the same rotation was signed twice, the lower epoch wins.
    const step = next.reduce((a, b) => (a.epoch <= b.epoch ? a : b));
    steps.push(step);
    seen.add(step.newKey);
    at = step.newKey;
    epoch = step.epoch;
  }
}

/**
 * Returns the node's earlier keys that were rotated to `key`, oldest first. A key that was rotated to two different
 * keys is left out, and so are all keys before it.
 */
export function findEarlierKeys(key: string, rotations: readonly Rotation[]): string[] {
  return findEarlierKeysInIndex(key, indexRotations(rotations));
}

interface RotationIndex {
  /** The map groups the rotations by their new key. */
  into: ReadonlyMap<string, readonly Rotation[]>;
  /** Each of these keys was rotated to two different keys. */
  forked: ReadonlySet<string>;
}

/** Builds an index that many lookups share, because a node can have hundreds of rotations. */
function indexRotations(rotations: readonly Rotation[]): RotationIndex {
  const from = groupByKey(rotations, ({ oldKey }) => oldKey);
  const forked = [...from].filter(([key, own]) => findRotationFork(key, own) !== undefined).map(([key]) => key);
  return { into: groupByKey(rotations, ({ newKey }) => newKey), forked: new Set(forked) };
}

function findEarlierKeysInIndex(key: string, { into, forked }: RotationIndex): string[] {
  const seen = new Set([key]);
  let at = key;
  let epoch = Number.POSITIVE_INFINITY;
  for (;;) {
    const steps = (into.get(at) ?? []).filter((rotation) => rotation.epoch < epoch);
    const [step] = steps;
    const isClear =
      step !== undefined &&
      !steps.some(({ oldKey }) => oldKey !== step.oldKey) &&
      !seen.has(step.oldKey) &&
      !forked.has(step.oldKey);
    if (!isClear) return [...seen].slice(1).reverse();
    seen.add(step.oldKey);
    at = step.oldKey;
    epoch = step.epoch;
  }
}

/**
 * Returns a function that maps a key to its node's first key, under which the node's reputation is kept. If two nodes
 * rotated to the same key from different first keys, that key maps to itself.
 */
export function createFirstKeyLookup(rotations: readonly Rotation[]): (key: string) => string {
  const first = new Map<string, string>();
  for (const own of rotationsByNode(rotations).values()) {
    const steps = indexRotations(own);
    for (const { newKey } of own) {
      const root = findEarlierKeysInIndex(newKey, steps)[0] ?? newKey;
      first.set(newKey, (first.get(newKey) ?? root) === root ? root : newKey);
    }
  }
  return (key) => first.get(key) ?? key;
}

/** Groups the rotations by `DATACENTER/NODE`. */
export function rotationsByNode(rotations: readonly Rotation[]): Map<string, Rotation[]> {
  return groupByKey(rotations, ({ datacenter, node }) => `${datacenter}/${node}`);
}

/** Returns two rotations from `oldKey` to different keys, or undefined if there is no such pair. */
export function findRotationFork(
  oldKey: string,
  rotations: readonly Rotation[],
): readonly [Rotation, Rotation] | undefined {
  const from = rotations
    .filter((rotation) => rotation.oldKey === oldKey)
    .sort((a, b) => (a.newKey < b.newKey ? -1 : 1));
  const [first, last] = [from[0], from.at(-1)];
  return first === undefined || last === undefined || first.newKey === last.newKey ? undefined : [first, last];
}

/** Sorts the pair, so that every reader shows it in the same order. */
function sortedPair(a: Rotation, b: Rotation): readonly [Rotation, Rotation] {
  return a.newKey < b.newKey ? [a, b] : [b, a];
}
