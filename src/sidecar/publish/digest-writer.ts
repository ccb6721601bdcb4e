/**
 * Keeps this node's digest keys consistent with its state record. They are empty KV entries whose names summarize the
 * state, so that peers see changes by listing keys (beacon/records/record-digest.ts).
 */
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { digestKey, digestPrefix, faultyPeersKey } from "../../beacon/records/record-digest.js";
import type { CallOptions, ConsulApi, KvOperation } from "../../agents/consul/api.js";

export class DigestWriter {
  constructor(private readonly consul: Pick<ConsulApi, "kvKeys" | "kvTxn">) {}

  /** Returns the KV operations that bring the digest keys up to date with this state. Rejects with ConsulError. */
  async planUpdate(state: Verified<NodeState>, options: CallOptions = {}): Promise<KvOperation[]> {
    const keys = [digestKey(state), faultyPeersKey(state.record)].filter((key) => key !== undefined);
    const stored = await this.#listDigestKeys(state.record.node, options);
    const added = keys.filter((key) => !stored.includes(key)).map((key) => ({ set: key, value: "" }));
    return [...added, ...deleteOperations(stored.filter((old) => !keys.includes(old)))];
  }

  async remove(node: string, options: CallOptions = {}): Promise<void> {
    await this.consul.kvTxn(deleteOperations(await this.#listDigestKeys(node, options)), options);
  }

  async #listDigestKeys(node: string, options: CallOptions): Promise<string[]> {
    return (await this.consul.kvKeys(digestPrefix(node), options)).value.slice(0, MAX_KEYS_PER_TXN);
  }
}

/** This limit keeps the deletions within one Consul transaction. Later writes delete any further keys. */
const MAX_KEYS_PER_TXN = 60;

function deleteOperations(keys: readonly string[]): KvOperation[] {
  return keys.map((key) => ({ delete: key }));
}
