/**
 * Writes this node's state to KV, along with the batches into which a long list of workloads is split. New batches are
 * written before the state that names them, and old ones are deleted after it, so readers always find a complete state,
 * even after a failure.
 *
 * Each write lists the stored batches first, so it also repairs what a crash left behind or someone changed.
 */
import {
  batchDocuments,
  workloadBatchesPrefix,
  stateDocument,
  stateKey,
} from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import type { CallOptions, ConsulApi, KvOperation } from "../../agents/consul/api.js";
import { applyInOrder, deleteOperations } from "../../agents/consul/kv-transactions.js";
import { digestKey, digestPrefix, faultyPeersKey, zoneKey } from "../../beacon/records/record-digest.js";
import { undefinedOnError } from "../../agents/agent-error.js";

export class StateWriter {
  /** A node that is known to have no batches of workloads in KV, which saves listing them before each write. */
  #nodeWithoutBatches: string | undefined;

  constructor(private readonly consul: Pick<ConsulApi, "kvPut" | "kvDelete" | "kvList" | "kvTxn">) {}

  /** Makes the next write check again which batches of workloads KV holds. */
  forget(): void {
    this.#nodeWithoutBatches = undefined;
  }

  /**
   * Writes the state and its batches of workloads, and applies the KV operations in `more`. Rejects with ConsulError.
   */
  async write(state: Verified<NodeState>, options: CallOptions = {}, more: readonly KvOperation[] = []): Promise<void> {
    const { node } = state.record;
    const documents = batchDocuments(state);
    const stored =
      this.#nodeWithoutBatches === node ? new Map<string, string>() : await this.#readStoredBatches(node, options);
    this.#nodeWithoutBatches = undefined;
    await applyInOrder(
      this.consul,
      [
        ...[...documents]
          .filter(([key, value]) => stored.get(key) !== value)
          .map(([key, value]): KvOperation => ({ set: key, value })),
        { set: stateKey(node), value: stateDocument(state) },
        ...more,
        ...deleteOperations([...stored.keys()].filter((key) => !documents.has(key))),
      ],
      options,
    );
    if (documents.size === 0) this.#nodeWithoutBatches = node;
  }

  /** Deletes the state before its batches, so that no reader finds a state whose batches are missing. */
  async remove(node: string, options: CallOptions = {}): Promise<void> {
    const batches = this.#nodeWithoutBatches === node ? [] : [...(await this.#readStoredBatches(node, options)).keys()];
    await applyInOrder(this.consul, deleteOperations([stateKey(node), ...batches]), options);
  }

  async #readStoredBatches(node: string, options: CallOptions): Promise<Map<string, string>> {
    // A token that may not list the keys may not write them either, and the error of the write names the missing
    // permission.
    const stored = await undefinedOnError("permission", this.consul.kvList(workloadBatchesPrefix(node), options));
    return new Map(stored?.value.map((entry) => [entry.key, Buffer.from(entry.value).toString("utf8")]));
  }
}

/**
 * Keeps this node's digest keys consistent with its state record. They are empty KV entries whose names summarize the
 * state, so that peers see changes by listing keys (beacon/records/record-digest.ts).
 */
export class DigestWriter {
  constructor(private readonly consul: Pick<ConsulApi, "kvKeys" | "kvTxn">) {}

  /** Returns the KV operations that bring the digest keys up to date with this state. Rejects with ConsulError. */
  async planUpdate(state: Verified<NodeState>, options: CallOptions = {}): Promise<KvOperation[]> {
    const { record } = state;
    const keys = [digestKey(state), faultyPeersKey(record), zoneKey(record)].filter((key) => key !== undefined);
    const stored = await this.#listDigestKeys(record.node, options);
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
