/**
 * Reads, verifies and holds the states of other nodes. States are too large to watch, so two callers decide when to
 * read them:
 *
 *   peer-records.ts: a peer, when its digest changes ──┐               ┌─▶ lastGood(): for probes
 *                                                      ├─▶ StateStore ─┤
 *   view/cluster-view.ts: all nodes, on demand ────────┘               └─▶ get(): for listings
 *
 * A state and its batches of workloads are read in one request, so that they are consistent.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import {
  type NodeKvEntries,
  readNodePrefixes,
  readNodePrefix,
  rejectIfFilteredByAcl,
  BoundedList,
} from "../../../agents/consul/complete-read.js";
import {
  workloadBatchesPrefix,
  acknowledgementKey,
  NODES_PREFIX,
  parseSignedDocument,
  stateMatchesReadableCopy,
  stateKey,
  type StoredValue,
  attachWorkloadBatchesFromKv,
} from "../../../beacon/records/consul-documents.js";
import {
  rejectIfExpired,
  rejectIfOutOfOrder,
  type Signed,
  STATE,
  type Verified,
  verifyRecord,
  verifyStatement,
} from "../../../beacon/records/envelope.js";
import type { NodeState } from "../../../beacon/records/record.js";
import { isUntimely, reject, type Rejection } from "../../../beacon/records/rejection.js";
import { INVALID_ACKNOWLEDGEMENT_DATE } from "../../../beacon/trust/node-view.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import { VerificationCache } from "./verification-cache.js";

/** The limit is Consul's default for a KV value, so no sidecar writes a larger one. */
const VALUE_LIMIT = { maxValueBytes: 512 * 1024 };
/** Verification yields to the event loop after this many signatures. */
const SIGNATURES_PER_YIELD = 32;

interface AcceptedState {
  ok: true;
  verified: Verified<NodeState>;
  /** Set if KV holds an outdated state. `verified` is then the newer one from an earlier read. */
  fault?: Rejection;
}
/**
 * `knownUntilMs` is the date until which an operator has marked the node's fault as known (see `acknowledgementKey`).
 */
export type StateResult = (AcceptedState | RejectedState) & { knownUntilMs?: number };

interface RejectedState extends Rejection {
  /** The state has a valid signature, and was rejected only for its time. It is evidence about clocks, and nothing else. */
  untimely?: Signed<NodeState>;
}

/** Returns the state whatever its time is, if nothing else is wrong with it. */
export function signedStateOf(result: StateResult | undefined): Signed<NodeState> | undefined {
  return result?.ok === true ? result.verified : result?.untimely;
}

export interface StateStoreObserver {
  /** Runs once for each stored state that is rejected. */
  onRejected?: (node: string, rejection: Rejection) => void;
  /** Gets two different states that one key signed with the same epoch and sequence number. */
  onEquivocation?: (earlier: Verified<NodeState>, later: Verified<NodeState>) => void;
  /** Runs once when an operator has marked a fault as known, but the value of that KV key is not a date. */
  onUndated?: (key: string) => void;
}

export class StateStore {
  /** Keyed by node name. `result` is undefined if KV had no state at the last read. */
  readonly #entries = new Map<string, { result: StateResult | undefined; good: Verified<NodeState> | undefined }>();
  readonly #verificationCache = new VerificationCache<AcceptedState>();
  /**
   * The newest accepted state of each node and key until it expires, to detect replays. `whole` is that state with its
   * workloads, or undefined if KV lacked some of the entries that hold them.
   */
  readonly #newest = new Map<string, { signed: Verified<NodeState>; whole: Verified<NodeState> | undefined }>();
  readonly #nameList: BoundedList;

  constructor(
    private readonly consul: Pick<ConsulApi, "kvList" | "kvKeys">,
    private readonly clock: Clock,
    private readonly observer: StateStoreObserver = {},
  ) {
    this.#nameList = new BoundedList(clock);
  }

  /**
   * Returns the result of the last read, or a rejection if the state has expired since. Returns undefined if KV had no
   * state of the node.
   */
  get(node: string): StateResult | undefined {
    const result = this.#entries.get(node)?.result;
    const expired = result?.ok === true ? rejectIfExpired(result.verified.record, this.clock.nowMs()) : undefined;
    if (expired === undefined || result?.ok !== true) return result;
    return omitUndefined({
      ...(result.fault ?? expired),
      untimely: result.verified,
      knownUntilMs: result.knownUntilMs,
    });
  }

  /**
   * Returns the last valid state even if it has expired or left KV, so that probing continues during a Consul outage.
   */
  lastGood(node: string): Verified<NodeState> | undefined {
    return this.#entries.get(node)?.good;
  }

  /** Reads the states of all nodes, or of those in `only`. Rejects with ConsulError. */
  async read(datacenter: string, options: ReadOptions & { only?: ReadonlySet<string> } = {}): Promise<void> {
    const found = new Set<string>();
    const responses = readNodePrefixes(this.consul, NODES_PREFIX, { ...options, ...VALUE_LIMIT }, this.#nameList);
    for await (const response of responses)
      for (const node of await this.#ingest(response, datacenter)) found.add(node);
    for (const [node, { good }] of this.#entries) {
      if (found.has(node)) continue;
      this.#store(node, undefined);
      if (good !== undefined && rejectIfExpired(good.record, this.clock.nowMs()) === undefined) found.add(node);
    }
    this.keepOnly(found);
  }

  /**
   * Reads one node's state. Unlike `read`, it updates `lastGood` even if the state is signed with a new key. Rejects
   * with ConsulError.
   */
  async readNode(node: string, datacenter: string, options: ReadOptions = {}): Promise<void> {
    const nodeEntries = await readNodePrefix(this.consul, NODES_PREFIX, node, { ...options, ...VALUE_LIMIT });
    const hasState = (await this.#ingest(nodeEntries, datacenter)).includes(node);
    const result = hasState ? this.#entries.get(node)?.result : undefined;
    this.#entries.set(node, { result, good: result?.ok === true ? result.verified : this.lastGood(node) });
  }

  /**
   * Forgets all nodes that are not in `nodes`. Their newest states are kept until they expire, so that replays are
   * still detected.
   */
  keepOnly(nodes: { has(node: string): boolean }): void {
    this.#verificationCache.keepOnly(nodes);
    for (const node of this.#entries.keys()) if (!nodes.has(node)) this.#entries.delete(node);
    for (const [nodeAndKey, { signed }] of this.#newest)
      if (rejectIfExpired(signed.record, this.clock.nowMs()) !== undefined) this.#newest.delete(nodeAndKey);
  }

  #store(node: string, result: StateResult | undefined): void {
    const [read, good] = [result?.ok === true ? result.verified : undefined, this.lastGood(node)];
    this.#entries.set(node, { result, good: good === undefined || read?.key.hex === good.key.hex ? read : good });
  }

  /** Verifies and stores the states in one KV response, and returns the names of their nodes. */
  async #ingest(response: NodeKvEntries, datacenter: string): Promise<string[]> {
    const { excessive } = response;
    if (excessive !== undefined) {
      const detail = `the data below ${NODES_PREFIX}${excessive}/ exceeds the limit for one node`;
      this.#store(excessive, reject("oversized", detail));
      return [excessive];
    }
    const { value: entries, oversized } = await rejectIfFilteredByAcl(
      response,
      "kv.list",
      `key:read below "${NODES_PREFIX}"`,
    );
    const entriesByNode = new Map<string, Map<string, StoredValue>>();
    const put = (key: string, value: StoredValue) => {
      const node = key.slice(NODES_PREFIX.length).split("/", 1)[0] ?? "";
      entriesByNode.getOrInsert(node, new Map()).set(key, value);
    };
    for (const { key, value } of entries) put(key, value);
    for (const key of oversized) put(key, "oversized");
    const stored = [...entriesByNode].filter(([node, nodeEntries]) => node !== "" && nodeEntries.has(stateKey(node)));
    for (const [i, [node, nodeEntries]] of stored.entries()) {
      if (i % SIGNATURES_PER_YIELD === SIGNATURES_PER_YIELD - 1) await nextTurn();
      const result = withAcknowledgementDate(
        this.#verifyCached(node, datacenter, nodeEntries),
        nodeEntries.get(acknowledgementKey(node)),
      );
      if (
        result.knownUntilMs === INVALID_ACKNOWLEDGEMENT_DATE &&
        this.#entries.get(node)?.result?.knownUntilMs !== INVALID_ACKNOWLEDGEMENT_DATE
      )
        this.observer.onUndated?.(acknowledgementKey(node));
      this.#store(node, result);
    }
    return stored.map(([node]) => node);
  }

  /** Verifies a node's state, or returns the cached result. `stored` has the KV entries under the node's prefix. */
  #verifyCached(node: string, datacenter: string, stored: ReadonlyMap<string, StoredValue>): StateResult {
    const value = stored.get(stateKey(node));
    if (value === undefined || value === "oversized")
      return reject("oversized", `${stateKey(node)} has more than ${VALUE_LIMIT.maxValueBytes} bytes`);
    const contents = [...stored].filter(([key]) => key.startsWith(workloadBatchesPrefix(node))).flat();
    const { result, isNew } = this.#verificationCache.read(node, [value, ...contents], () =>
      this.#verify(value, node, datacenter, stored),
    );
    const fault = result.ok ? result.fault : result;
    if (isNew && fault !== undefined) this.observer.onRejected?.(node, fault);
    return result;
  }

  #verify(
    value: Uint8Array,
    node: string,
    datacenter: string,
    stored: ReadonlyMap<string, StoredValue>,
  ): AcceptedState | RejectedState {
    const document = parseSignedDocument(value);
    if (document === null) return reject("malformed-envelope", "the KV value is not a state document");
    const statement = verifyStatement(STATE, document.sealed);
    const checked = verifyRecord(STATE, statement, { nowMs: this.clock.nowMs(), datacenter, node });
    if (!checked.ok) return statement.ok && isUntimely(checked) ? { untimely: statement.signed, ...checked } : checked;
    const { verified } = checked;
    if (!stateMatchesReadableCopy(document, verified))
      return reject("readable-mismatch", "the readable state in KV differs from the signed one");
    const nodeAndKey = `${node} ${verified.key.hex}`;
    const newest = this.#newest.get(nodeAndKey);
    const fault = newest === undefined ? undefined : rejectIfOutOfOrder(newest.signed, verified);
    if (newest === undefined || fault === undefined) {
      const whole = attachWorkloadBatchesFromKv(verified, (key) => stored.get(key));
      this.#newest.set(nodeAndKey, { signed: verified, whole: whole.ok ? whole.verified : undefined });
      return whole;
    }
    if (fault.reason === "equivocation") this.observer.onEquivocation?.(newest.signed, verified);
    // An older state means that a Consul server is stale, or that somebody has replayed it.
    return fault.reason === "superseded" && newest.whole !== undefined
      ? { ok: true, verified: newest.whole, fault }
      : fault;
  }
}

function withAcknowledgementDate(result: StateResult, note: StoredValue | undefined): StateResult {
  if (note === undefined) return result;
  return {
    ...result,
    knownUntilMs: note === "oversized" ? INVALID_ACKNOWLEDGEMENT_DATE : parseDate(Buffer.from(note).toString().trim()),
  };
}

/**
 * Parses a date that begins with its year, or has a year and a month name, and otherwise returns INVALID_ACKNOWLEDGEMENT_DATE. Date.parse()
 * alone would read `05.01.2027` as 1 May, and `ticket 12` as a day in 2001.
 */
function parseDate(text: string): number {
  const hasMonthName = /\b(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)/i.test(text) && /\b\d{4}\b/.test(text);
  const atMs = hasMonthName || /^\d{4}(?:$|[-/.]\d)/.test(text) ? Date.parse(text) : NaN;
  return Number.isNaN(atMs) ? INVALID_ACKNOWLEDGEMENT_DATE : atMs;
}
