/**
 * Reads decisions, policies and traffic reports from Consul KV as bytes, which the caller must verify. The sidecar uses
 * it to serve them, and the command line uses it with --consul.
 */
import pLimit from "p-limit";
import { undefinedOnError } from "../../agents/agent-error.js";
import {
  DECISIONS_PREFIX,
  POLICY_NAMES_PREFIX,
  USAGE_PREFIX,
  usagePrefix,
} from "../../beacon/records/consul-documents.js";
import { matchesUsageQuery, parseUsageKey, type UsageQuery } from "../../beacon/proofs/usage-record.js";
import { decisionKey, readableDecision } from "../../policy/decision/decision-document.js";
import { MAX_STORED_POLICY_BYTES, policyBytesKey, policyNameKey } from "../../policy/stored-policy.js";
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import { listKeys, listSubPrefixes, readKeys, rejectIfFilteredByAcl } from "../../agents/consul/complete-read.js";
import { isArchiveKey, isLedgerKey, LEDGERS_PREFIX } from "./leader/ledger-key.js";
import { PAUSES_PREFIX } from "./leader/pause.js";
import { isPauseHistoryKey } from "./leader/pause-history.js";
import { isLeaderLockKey } from "./leader/leader-lock.js";
import { isFailoversKey } from "./targets/stored-failovers.js";

export interface StoredDocument {
  name: string;
  value: Uint8Array;
}

/** Reads stored documents without verifying them. A method resolves with undefined if there is no such document. */
export interface StoredRecords {
  decision(id: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  /** Returns the newest decision for this Nomad job. The document's name is the decision's ID. */
  decisionFor(job: string, options?: ReadOptions): Promise<StoredDocument | undefined>;
  /** Returns the signed record of the policy with this name. */
  policy(name: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  /** Returns the signed records of all policies, ordered by name. */
  policies(options?: ReadOptions): Promise<StoredDocument[]>;
  policyBytes(hash: string, options?: ReadOptions): Promise<Uint8Array | undefined>;
  /**
   * Returns the unsigned KV document that records which Nomad clients --nomad-eligibility has made ineligible, the
   * leader lock while it is held, the targets' failovers, the pause and the earlier pauses. Each of them can be missing.
   */
  eligibility(options?: ReadOptions): Promise<StoredDocument[]>;
}

export interface StoredTraffic {
  /** Returns the matching traffic reports of one node, each named by its KV key. */
  usage(query: UsageQuery & { node: string }, options?: ReadOptions): Promise<StoredDocument[]>;
}

/** Every method rejects with ConsulError. */
export function storedRecordsInConsul(
  consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys">,
): StoredRecords & StoredTraffic {
  const get = async (key: string, options?: ReadOptions) => (await consul.kvGet(key, options)).value?.value;
  const lists = new SharedReadQueue<StoredDocument[]>();
  const list = (
    prefix: string,
    { signal, ...options }: ReadOptions = {},
    query = "",
    only: (key: string) => boolean = () => true,
  ) =>
    lists.read(
      `${prefix} ${query}`,
      async () => {
        const { value } = await rejectIfFilteredByAcl(
          consul.kvList(prefix, { ...options, maxValueBytes: MAX_STORED_POLICY_BYTES, only }),
          "kv.list",
          `key:read below "${prefix}"`,
        );
        // The lock's key keeps the last leader's name after its session has ended.
        const current = value.filter(({ key, session }) => session !== undefined || !isLeaderLockKey(key));
        return current.map((entry) => ({ name: entry.key, value: entry.value }));
      },
      signal,
    );
  /** Lists a KV prefix, and strips the prefix from each document's name. */
  const listByName = async (prefix: string, options?: ReadOptions) =>
    (await list(prefix, options)).map(({ name, value }) => ({ name: name.slice(prefix.length), value }));
  return {
    decision: (id, options) => get(decisionKey(id), options),
    decisionFor: async (job, options) => {
      const all = await listByName(DECISIONS_PREFIX, options);
      const made = all.flatMap((document) => {
        const decision = readableDecision(document.value);
        return decision?.job === job ? [{ ...document, at: decision.decidedAt }] : [];
      });
      return made.sort((a, b) => (a.at < b.at ? 1 : -1))[0];
    },
    policy: (name, options) => get(policyNameKey(name), options),
    policyBytes: (hash, options) => get(policyBytesKey(hash), options),
    usage: (query, { signal, ...options } = {}) => {
      const isWanted = (key: string) => {
        const place = parseUsageKey(key);
        return place !== undefined && matchesUsageQuery(query, place);
      };
      const { node } = query;
      const id = JSON.stringify(query);
      const readNode = async () => {
        const datacenters = await listSubPrefixes(consul, USAGE_PREFIX, options);
        const keys = await Promise.all(datacenters.map((name) => listKeys(consul, usagePrefix(name, node), options)));
        const entries = await readKeys(consul, keys.flat().filter(isWanted), options);
        return entries.map(({ key, value }) => ({ name: key, value }));
      };
      return lists.read(id, readNode, signal);
    },
    eligibility: async (options) => [
      ...(await list(LEDGERS_PREFIX, options, "", (key) =>
        [isLedgerKey, isArchiveKey, isLeaderLockKey, isFailoversKey, isPauseHistoryKey].some((is) => is(key)),
      )),
      // A token with narrower rules than a reader's can lack the pause.
      ...((await undefinedOnError("permission", list(PAUSES_PREFIX, options))) ?? []),
    ],
    policies: (options) => listByName(POLICY_NAMES_PREFIX, options),
  };
}

/**
 * Runs expensive reads one at a time, because any API client can trigger them. Identical concurrent requests share one
 * result.
 */
export class SharedReadQueue<T> {
  readonly #pending = new Map<string, { result: Promise<T>; signals: (AbortSignal | undefined)[] }>();
  readonly #mutex = pLimit(1);

  /**
   * Queues `read`, or joins a pending read with the same `key`. The read is skipped if all its callers have aborted.
   * Rejects as `read` does.
   */
  read(key: string, read: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const same = this.#pending.get(key);
    if (same !== undefined) {
      same.signals.push(signal);
      return same.result;
    }
    const signals = [signal];
    const result = this.#mutex(() => {
      for (const one of signals) if (one?.aborted !== true) return read();
      throw new Error("all callers have aborted");
    }).finally(() => this.#pending.delete(key));
    this.#pending.set(key, { result, signals });
    return result;
  }
}
