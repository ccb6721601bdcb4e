/**
 * Reads decisions, policies and traffic reports from Consul KV as bytes. The reader must verify them. Used by the
 * sidecar, which serves them, and by the command line with --consul.
 */
import { DECISIONS_PREFIX, POLICY_NAMES_PREFIX, USAGE_PREFIX } from "../../../beacon/records/consul-documents.js";
import { isAskedFor, placeOfUsage, type UsageQuery } from "../../../beacon/proofs/usage-record.js";
import { decisionKey, readableDecision } from "../../../policy/decision/decision-document.js";
import { MAX_STORED_BYTES, policyBytesKey, policyNameKey } from "../../../policy/stored-policy.js";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { requireComplete } from "../../../agents/consul/complete-read.js";
import { isLedgerKey, LEDGERS_PREFIX } from "../eligibility/ledger.js";
import { Semaphore } from "../../../runtime/semaphore.js";

export interface StoredDocument {
  name: string;
  value: Uint8Array;
}

/** Undefined: there is no such record. */
export interface StoredRecords {
  decision(id: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  /** The newest for this Nomad job, under its ID. */
  decisionFor(job: string, options?: ReadOptions): Promise<StoredDocument | undefined>;
  /** The signed record of a name. `policies` returns all, ordered by name. */
  policy(name: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  policies(options?: ReadOptions): Promise<StoredDocument[]>;
  policyBytes(hash: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  /** Traffic reports, with their keys in KV. */
  usage(query: UsageQuery, options?: ReadOptions): Promise<StoredDocument[]>;
  /** The ledger of --nomad-eligibility, with its key in KV. It is not signed. Empty if there is none. */
  eligibility(options?: ReadOptions): Promise<StoredDocument[]>;
}

/** Every call rejects with ConsulError. `at` applies to all calls. */
export function storedIn(consul: Pick<ConsulApi, "kvGet" | "kvList">, at: ReadOptions = {}): StoredRecords {
  const get = async (key: string, options?: ReadOptions) =>
    (await consul.kvGet(key, { ...at, ...options })).value?.value;
  const lists = new OneAtATime<StoredDocument[]>();
  const list = (
    prefix: string,
    { signal, ...options }: ReadOptions = {},
    query = "",
    only: (key: string) => boolean = () => true,
  ) =>
    lists.ask(
      `${prefix} ${query}`,
      async () => {
        const { value } = await requireComplete(
          consul.kvList(prefix, { ...at, ...options, maxValueBytes: MAX_STORED_BYTES, only }),
          "kv.list",
          `key:read below "${prefix}"`,
        );
        return value.map((entry) => ({ name: entry.key, value: entry.value }));
      },
      signal,
    );
  /** Under their names, without the prefix. */
  const named = async (prefix: string, options?: ReadOptions) =>
    (await list(prefix, options)).map(({ name, value }) => ({ name: name.slice(prefix.length), value }));
  return {
    decision: (id, options) => get(decisionKey(id), options),
    decisionFor: async (job, options) => {
      const all = await named(DECISIONS_PREFIX, options);
      const made = all.flatMap((document) => {
        const decision = readableDecision(document.value);
        return decision?.job === job ? [{ ...document, at: decision.decidedAt }] : [];
      });
      return made.sort((a, b) => (a.at < b.at ? 1 : -1))[0];
    },
    policy: (name, options) => get(policyNameKey(name), options),
    policyBytes: (hash, options) => get(policyBytesKey(hash), options),
    usage: (query, options) => {
      const isWanted = (key: string) => {
        const place = placeOfUsage(key);
        return place !== undefined && isAskedFor(query, place);
      };
      return list(USAGE_PREFIX, options, JSON.stringify(query), isWanted);
    },
    eligibility: (options) => list(LEDGERS_PREFIX, options, "", isLedgerKey),
    policies: (options) => named(POLICY_NAMES_PREFIX, options),
  };
}

/** For expensive reads that any client can request: they run one after another, and equal requests share one answer. */
export class OneAtATime<T> {
  readonly #asked = new Map<string, { answer: Promise<T>; by: (AbortSignal | undefined)[] }>();
  readonly #turns = new Semaphore(1);

  /**
   * Requests with the same `what` are equal. A read is not started if all its callers have aborted. Rejects as `read`
   * does.
   */
  ask(what: string, read: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const same = this.#asked.get(what);
    if (same !== undefined) {
      same.by.push(signal);
      return same.answer;
    }
    const by = [signal];
    const answer = this.#turns
      .run(() => {
        for (const one of by) if (one?.aborted !== true) return read();
        throw new Error("all callers have aborted");
      })
      .finally(() => this.#asked.delete(what));
    this.#asked.set(what, { answer, by });
    return answer;
  }
}
