/** Keeps this node's digest keys as its record in KV is (beacon/records/record-digest.ts). All are written together. */
import type { Verified } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { digestKey, digestPrefix, faultsKey } from "../../beacon/records/record-digest.js";
import type { CallOptions, ConsulApi, KvOperation } from "../../agents/consul/api.js";

export class DigestWriter {
  constructor(private readonly consul: Pick<ConsulApi, "kvKeys" | "kvTxn">) {}

  /** What to write with the record: nothing if its keys are there, and no other. Rejects with ConsulError. */
  async due(state: Verified<NodeState>, options: CallOptions = {}): Promise<KvOperation[]> {
    const keys = [digestKey(state), faultsKey(state.record)].filter((key) => key !== undefined);
    const there = await this.#keysOf(state.record.node, options);
    const added = keys.filter((key) => !there.includes(key)).map((key) => ({ set: key, value: "" }));
    return [...added, ...deletions(there.filter((old) => !keys.includes(old)))];
  }

  async remove(node: string, options: CallOptions = {}): Promise<void> {
    await this.consul.kvTxn(deletions(await this.#keysOf(node, options)), options);
  }

  async #keysOf(node: string, options: CallOptions): Promise<string[]> {
    return (await this.consul.kvKeys(digestPrefix(node), options)).value.slice(0, MOST);
  }
}

/** Of one transaction: more were not written by a sidecar, and go with the next writes. */
const MOST = 60;

function deletions(keys: readonly string[]): KvOperation[] {
  return keys.map((key) => ({ delete: key }));
}
