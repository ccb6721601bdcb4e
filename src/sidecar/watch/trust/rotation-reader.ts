/**
 * Reads and verifies the key rotations in KV. It ignores a document that is not a valid rotation of the node under
 * whose prefix it is stored. PinStore detects a key that was rotated twice.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { readNodePrefixes, readNodePrefix } from "../../../agents/consul/complete-read.js";
import { parseDocument, rotationsPrefix } from "../../../beacon/records/consul-documents.js";
import { storedRotation, type Rotation, verifyRotation } from "../../../beacon/records/rotation.js";
import { reject } from "../../../beacon/records/rejection.js";
import { VerificationCache } from "../records/verification-cache.js";

/** A rotation has about 1,200 bytes; a larger value is not one. */
const MAX_DOCUMENT_BYTES = 4_096;
/** This limit allows one rotation a week for five years. */
const MAX_ROTATIONS_PER_NODE = 256;
/** Verification yields to the event loop after this many documents. */
const DOCUMENTS_PER_YIELD = 16;

export class RotationReader {
  readonly #verificationCache = new VerificationCache<{ ok: true; rotation: Rotation }>();

  /** Returns the valid rotations of all nodes, or only those of `onlyNode`. Rejects with ConsulError. */
  async read(
    consul: Pick<ConsulApi, "kvList" | "kvKeys">,
    datacenter: string,
    options: ReadOptions = {},
    onlyNode?: string,
  ): Promise<Rotation[]> {
    const prefix = rotationsPrefix(datacenter);
    const limited = { ...options, maxValueBytes: MAX_DOCUMENT_BYTES };
    /** Keyed by KV key. The value is null if the document is not a valid rotation. */
    const read = new Map<string, Rotation | null>();
    const countByNode = new Map<string, number>();
    for await (const { value: entries } of onlyNode === undefined
      ? readNodePrefixes(consul, prefix, limited)
      : [await readNodePrefix(consul, prefix, onlyNode, limited)]) {
      for (const { key, value } of entries) {
        const node = key.slice(prefix.length, key.indexOf("/", prefix.length));
        const count = (countByNode.get(node) ?? 0) + 1;
        countByNode.set(node, count);
        if (count > MAX_ROTATIONS_PER_NODE) continue;
        if (read.size % DOCUMENTS_PER_YIELD === DOCUMENTS_PER_YIELD - 1) await nextTurn();
        const { result } = this.#verificationCache.read(key, [value], () => {
          const signed = parseDocument(value, storedRotation);
          return signed === null
            ? reject("malformed-envelope", "not a key rotation")
            : verifyRotation(signed, { node, datacenter });
        });
        read.set(key, result.ok ? result.rotation : null);
      }
    }
    if (onlyNode === undefined) this.#verificationCache.keepOnly(read);
    return [...read.values()].filter((rotation) => rotation !== null);
  }
}
