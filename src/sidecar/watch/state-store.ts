/**
 * The states of other nodes, as they were read from KV last. It is the only place that has them. Two feeders say when
 * one is read, because states are too large to be watched:
 *
 *   peer-records.ts: of the peers, when a digest key changes ──┐             ┌─▶ lastGood(): for probes
 *                                                              ├─▶ the store ┤
 *   view/cluster-view.ts: of all, while somebody asks ─────────┘             └─▶ get(): for listings
 *
 * A node's state and the batches of its workloads are read at one moment, so that they belong together.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import { type NodeFolders, nodeFolders, readFolder, requireComplete } from "../../agents/consul/complete-read.js";
import {
  batchesPrefix,
  knownKey,
  NODES_PREFIX,
  parseSignedDocument,
  stateAgrees,
  stateKey,
  type Stored,
  withStoredBatches,
} from "../../beacon/records/consul-documents.js";
import { expiry, orderFault, STATE, type Verified, verifyRecord } from "../../beacon/records/envelope.js";
import type { NodeState } from "../../beacon/records/record.js";
import { reject, type Rejection } from "../../beacon/records/rejection.js";
import { NO_DATE } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import { ReceivedRecords } from "./received-records.js";

/** Consul's own limit for a value; a larger one under our prefix is not ours. */
const LIMIT = { maxValueBytes: 512 * 1024 };
/** Verified between two turns of the event loop. */
const BATCH = 32;

interface AcceptedState {
  ok: true;
  verified: Verified<NodeState>;
  /** What is wrong with the state in KV, if this is a newer one that was read before. */
  fault?: Rejection;
}
/** `knownUntilMs`: the operator's note beside it (knownKey). */
export type StateResult = (AcceptedState | Rejection) & { knownUntilMs?: number };

export class StateStore {
  /** By node. `result` is undefined if KV had no state at the last read. */
  readonly #held = new Map<string, { result: StateResult | undefined; good: Verified<NodeState> | undefined }>();
  /** By node. */
  readonly #records = new ReceivedRecords<AcceptedState>();
  /**
   * By node and key: the newest state that was accepted, until it expires, and the same with its workloads if they were
   * there.
   */
  readonly #newest = new Map<string, { signed: Verified<NodeState>; whole: Verified<NodeState> | undefined }>();

  constructor(
    private readonly consul: Pick<ConsulApi, "kvList" | "kvKeys">,
    private readonly clock: Clock,
    private readonly onRejected: (node: string, rejection: Rejection) => void = () => {},
    private readonly onEquivocation: (earlier: Verified<NodeState>, later: Verified<NodeState>) => void = () => {},
    /** Called once when the key for a node's known trouble gets a value that is not a date. */
    private readonly onUndated: (key: string) => void = () => {},
  ) {}

  /** What the last read found, as it counts now. Undefined if the node has no state, or none was read. */
  get(node: string): StateResult | undefined {
    const result = this.#held.get(node)?.result;
    const over = result?.ok === true ? expiry(result.verified.record, this.clock.nowMs()) : undefined;
    if (over === undefined || result?.ok !== true) return result;
    return omitUndefined({ ...(result.fault ?? over), knownUntilMs: result.knownUntilMs });
  }

  /** Also if it has expired since, or KV has lost it: a peer that answers is probed while Consul is away. */
  lastGood(node: string): Verified<NodeState> | undefined {
    return this.#held.get(node)?.good;
  }

  /** Reads all. `only`: of these nodes, which Consul's catalog has. Rejects with ConsulError. */
  async read(datacenter: string, options: ReadOptions & { only?: ReadonlySet<string> } = {}): Promise<void> {
    const found = new Set<string>();
    for await (const folders of nodeFolders(this.consul, NODES_PREFIX, { ...options, ...LIMIT }))
      for (const node of await this.#take(folders, datacenter)) found.add(node);
    for (const [node, { good }] of this.#held) {
      if (found.has(node)) continue;
      this.#hold(node, undefined);
      if (good !== undefined && expiry(good.record, this.clock.nowMs()) === undefined) found.add(node);
    }
    this.keepOnly(found);
  }

  /** Reads one. Only this takes a state by another key as the last good one. Rejects with ConsulError. */
  async readNode(node: string, datacenter: string, options: ReadOptions = {}): Promise<void> {
    const folder = await readFolder(this.consul, NODES_PREFIX, node, { ...options, ...LIMIT });
    const isThere = (await this.#take(folder, datacenter)).includes(node);
    const result = isThere ? this.#held.get(node)?.result : undefined;
    this.#held.set(node, { result, good: result?.ok === true ? result.verified : this.lastGood(node) });
  }

  /** Forgets all others; which state was their newest, only once that has expired. */
  keepOnly(nodes: { has(node: string): boolean }): void {
    this.#records.keepOnly(nodes);
    for (const node of this.#held.keys()) if (!nodes.has(node)) this.#held.delete(node);
    for (const [of, { signed }] of this.#newest)
      if (expiry(signed.record, this.clock.nowMs()) !== undefined) this.#newest.delete(of);
  }

  #hold(node: string, result: StateResult | undefined): void {
    const [read, good] = [result?.ok === true ? result.verified : undefined, this.lastGood(node)];
    this.#held.set(node, { result, good: good === undefined || read?.key.hex === good.key.hex ? read : good });
  }

  /** Returns the nodes that have a state there. */
  async #take(folders: NodeFolders, datacenter: string): Promise<string[]> {
    const { excessive } = folders;
    if (excessive !== undefined) {
      const detail = `more is stored below ${NODES_PREFIX}${excessive}/ than is read for one node`;
      this.#hold(excessive, reject("oversized", detail));
      return [excessive];
    }
    const { value: entries, oversized } = await requireComplete(folders, "kv.list", `key:read below "${NODES_PREFIX}"`);
    const ofNode = new Map<string, Map<string, Stored>>();
    const put = (key: string, value: Stored) => {
      const node = key.slice(NODES_PREFIX.length).split("/", 1)[0] ?? "";
      ofNode.set(node, (ofNode.get(node) ?? new Map<string, Stored>()).set(key, value));
    };
    for (const { key, value } of entries) put(key, value);
    for (const key of oversized) put(key, "oversized");
    const stored = [...ofNode].filter(([node, folder]) => node !== "" && folder.has(stateKey(node)));
    for (const [i, [node, folder]] of stored.entries()) {
      if (i % BATCH === BATCH - 1) await nextTurn();
      const result = withNote(this.#resultOf(node, datacenter, folder), folder.get(knownKey(node)));
      if (result.knownUntilMs === NO_DATE && this.#held.get(node)?.result?.knownUntilMs !== NO_DATE)
        this.onUndated(knownKey(node));
      this.#hold(node, result);
    }
    return stored.map(([node]) => node);
  }

  /** `stored` is what is in KV below the node's path. */
  #resultOf(node: string, datacenter: string, stored: ReadonlyMap<string, Stored>): StateResult {
    const value = stored.get(stateKey(node));
    if (value === undefined || value === "oversized")
      return reject("oversized", `${stateKey(node)} has more than ${LIMIT.maxValueBytes} bytes`);
    const contents = [...stored].filter(([key]) => key.startsWith(batchesPrefix(node))).flat();
    const { result, isNew } = this.#records.read(node, [value, ...contents], () =>
      this.#verify(value, node, datacenter, stored),
    );
    const fault = result.ok ? result.fault : result;
    if (isNew && fault !== undefined) this.onRejected(node, fault);
    return result;
  }

  #verify(
    value: Uint8Array,
    node: string,
    datacenter: string,
    stored: ReadonlyMap<string, Stored>,
  ): AcceptedState | Rejection {
    const document = parseSignedDocument(value);
    if (document === null) return reject("malformed-envelope", "the KV value is not a state document");
    const checked = verifyRecord(STATE, document.sealed, { nowMs: this.clock.nowMs(), datacenter, node });
    if (!checked.ok) return checked;
    const { verified } = checked;
    if (!stateAgrees(document, verified))
      return reject("readable-mismatch", "the readable state in KV differs from the signed one");
    const of = `${node} ${verified.key.hex}`;
    const newest = this.#newest.get(of);
    const fault = newest === undefined ? undefined : orderFault(newest.signed, verified);
    if (newest === undefined || fault === undefined) {
      const whole = withStoredBatches(verified, (key) => stored.get(key));
      this.#newest.set(of, { signed: verified, whole: whole.ok ? whole.verified : undefined });
      return whole;
    }
    if (fault.reason === "equivocation") this.onEquivocation(newest.signed, verified);
    // One of Consul's servers is behind, or somebody put an older state back.
    return fault.reason === "superseded" && newest.whole !== undefined
      ? { ok: true, verified: newest.whole, fault }
      : fault;
  }
}

function withNote(result: StateResult, note: Stored | undefined): StateResult {
  if (note === undefined) return result;
  return { ...result, knownUntilMs: note === "oversized" ? NO_DATE : dateIn(Buffer.from(note).toString().trim()) };
}

/**
 * Date.parse() guesses: it reads `05.01.2027` as 1 May, and `ticket 12` as a day in 2001. So a date must begin with its
 * year, or have a year and the name of its month.
 */
function dateIn(text: string): number {
  const hasMonthName = /\b(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)/i.test(text) && /\b\d{4}\b/.test(text);
  const atMs = hasMonthName || /^\d{4}(?:$|[-/.]\d)/.test(text) ? Date.parse(text) : NaN;
  return Number.isNaN(atMs) ? NO_DATE : atMs;
}
