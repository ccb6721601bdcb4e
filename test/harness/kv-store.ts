/**
 * Implements the parts of Consul KV that record writers and readers use, in memory. It passes the same contract tests
 * as Consul.
 */
import {
  type ConsulApi,
  ConsulError,
  type KvEntry,
  type KvOperation,
  type ReadResult,
} from "../../src/agents/consul/api.js";

type Kv = Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;

export class KvStore implements Kv {
  readonly entries = new Map<string, KvEntry>();
  /** Each entry is one Raft write, with the keys that it set and deleted. */
  readonly writes: { set: string[]; deleted: string[] }[] = [];
  /** The node IDs in the catalog, by name, against which readers check pins. */
  readonly nodeIds = new Map<string, string>();
  lists = 0;
  /** This hook runs after each Raft write. If it throws, the call fails although the write has been applied. */
  afterWrite: () => void = () => {};
  #index = 0;

  async nodeEntry(node: string): ReturnType<ConsulApi["nodeEntry"]> {
    const nodeId = this.nodeIds.get(node);
    return nodeId === undefined ? null : { node, nodeId, datacenter: "dc1", address: "", modifyIndex: 0 };
  }

  async kvGet(key: string): Promise<ReadResult<KvEntry | null>> {
    return this.#read(this.entries.get(key) ?? null);
  }

  async kvList(
    prefix: string,
    {
      maxValueBytes = Infinity,
      maxAnswerBytes = 32 * 1024 * 1024,
      only = () => true,
    }: { maxValueBytes?: number; maxAnswerBytes?: number; only?: (key: string) => boolean } = {},
  ): Promise<ReadResult<KvEntry[]> & { oversized: string[] }> {
    this.lists += 1;
    const found = [...this.entries.values()]
      .filter(({ key }) => key.startsWith(prefix) && only(key))
      .sort((a, b) => (a.key < b.key ? -1 : 1));
    const answerBytes = found.reduce((sum, { key, value }) => sum + key.length + Math.ceil((value.length * 4) / 3), 0);
    if (answerBytes > maxAnswerBytes)
      throw new ConsulError("too-large", "kv.list", `kv.list: an answer of more than ${String(maxAnswerBytes)} bytes`);
    const oversized = found.filter(({ value }) => value.length > maxValueBytes).map(({ key }) => key);
    return {
      ...this.#read(
        found.map((entry) => (oversized.includes(entry.key) ? { ...entry, value: new Uint8Array(0) } : entry)),
      ),
      oversized,
    };
  }

  async kvKeys(
    prefix: string,
    { separator = "", maxAnswerBytes = Infinity }: { separator?: string; maxAnswerBytes?: number } = {},
  ): Promise<ReadResult<string[]>> {
    const keys = [...this.entries.keys()]
      .filter((key) => key.startsWith(prefix))
      .map((key) => {
        const at = separator === "" ? -1 : key.indexOf(separator, prefix.length);
        return at < 0 ? key : key.slice(0, at + separator.length);
      });
    if (JSON.stringify([...new Set(keys)]).length > maxAnswerBytes)
      throw new ConsulError("too-large", "kv.keys", "kv.keys: an answer over the limit");
    return this.#read([...new Set(keys)].sort());
  }

  async kvPut(key: string, value: string | Uint8Array, { cas }: { cas?: string } = {}): Promise<boolean> {
    if (cas !== undefined && cas !== (this.entries.get(key)?.modifyIndex ?? "0")) return false;
    this.#apply([{ set: key, value }]);
    return true;
  }

  async kvDelete(key: string, { cas }: { cas?: string } = {}): Promise<void> {
    if (cas !== undefined && cas !== (this.entries.get(key)?.modifyIndex ?? cas))
      throw new ConsulError("rejected", "kv.delete", `kv.delete: ${key} has changed since it was read`);
    this.#apply([{ delete: key }]);
  }

  async kvTxn(operations: readonly KvOperation[]): Promise<void> {
    const body = operations.map((each) =>
      "set" in each
        ? { KV: { Verb: "set", Key: each.set, Value: Buffer.from(each.value).toString("base64") } }
        : { KV: { Verb: "delete", Key: each.delete } },
    );
    if (operations.length > 128 || JSON.stringify(body).length > 512 * 1024)
      throw new ConsulError("rejected", "kv.txn", "kv.txn: Consul answered 413");
    this.#apply(operations);
  }

  #apply(operations: readonly KvOperation[]): void {
    this.#index += 1;
    for (const each of operations) {
      if ("set" in each)
        this.entries.set(each.set, {
          key: each.set,
          value: Uint8Array.from(Buffer.from(each.value)),
          modifyIndex: String(this.#index),
        });
      else this.entries.delete(each.delete);
    }
    this.writes.push({
      set: operations.flatMap((each) => ("set" in each ? [each.set] : [])),
      deleted: operations.flatMap((each) => ("delete" in each ? [each.delete] : [])),
    });
    this.afterWrite();
  }

  #read<T>(value: T): ReadResult<T> {
    return { value, index: String(this.#index + 1), lastContactMs: 0, knownLeader: true };
  }
}

/** Returns a fake KV that responds to every list request with `entries()`, whatever the prefix. */
export function listing(entries: () => KvEntry[], oversized: string[] = []): Pick<ConsulApi, "kvList" | "kvKeys"> {
  const read = { index: "1", lastContactMs: 0, knownLeader: true };
  return {
    kvList: () => Promise.resolve({ value: entries(), oversized, ...read }),
    kvKeys: () => Promise.resolve({ value: [], ...read }),
  };
}
