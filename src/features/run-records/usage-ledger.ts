/**
 * Maintains the traffic report of the current period: adds traffic to it, signs it, and starts a new one when the
 * period ends. After a restart within the period, the stored report is continued.
 */
import type { Signed } from "../../beacon/records/envelope.js";
import { RecordError } from "../../beacon/records/fields.js";
import { isPast } from "../../beacon/records/record.js";
import {
  type Carried,
  checkEntry,
  comparePeers,
  compareRows,
  compareSeen,
  isClosed,
  periodOf,
  statementName,
  type UsagePeer,
  type UsageRow,
  type UsageSeen,
  type UsageStatement,
} from "../../beacon/proofs/usage-record.js";
import { signNext, type Signer, TRAFFIC_REPORTS } from "./signed-series.js";
import type { Added } from "./accounts.js";

export interface UsageLedgerDeps {
  /** Returns undefined while this node is in no cluster, or another process uses its key. */
  signing: () => Signer | undefined;
  /**
   * Returns the current price in micro-USD per GB for traffic with the peer that has this key, or without a key for
   * traffic that leaves the cluster. Returns undefined if the price is unknown.
   */
  price: (peer?: string) => number | undefined;
  /** Returns true if the operator has set no price. */
  isDefaultPrice?: () => boolean;
  periodMs: number;
  /** Returns how many parts of this period's report are on disk. */
  partsOf?: (periodStartMs: number) => number;
  /** This is the newest report on disk, or null if there is none. */
  last: Signed<UsageStatement> | null;
  /** Must return only when the report is on disk. If it throws, the next add() writes the report again. */
  write: (statement: Signed<UsageStatement>) => void;
  /** Is called for each delta that no valid report can contain. The other deltas are still reported. */
  onLeftOut: (item: string, error: RecordError) => void;
}

/**
 * A part is full at this estimated size. With its envelope and one more entry, it still fits the limit of a signed
 * traffic report.
 */
const FULL_BYTES = 240 * 1024;
/** This is the estimated size of an entry with an allocation ID as long as a UUID, but without names. */
const ENTRY_BYTES = 112;
const UUID_BYTES = 36;

/** An open report is the part of the current period's report that still receives traffic. */
interface Open extends Pick<UsageStatement, "periodStartMs" | "part" | "untilMs" | "previousHash"> {
  sizeBytes: number;
  rows: Map<string, UsageRow & { peers: UsagePeer[] }>;
  seen: Map<string, UsageSeen>;
}

export class UsageLedger {
  #open: Open | undefined;
  /** The next part references this most recently signed report by its hash. */
  #last: Signed<UsageStatement> | null;
  /** These reports are signed but not on disk yet. The map is keyed by file name. */
  readonly #unwritten = new Map<string, Signed<UsageStatement>>();

  constructor(private readonly deps: UsageLedgerDeps) {
    const { last, periodMs } = deps;
    this.#last = last;
    // A report that was made with another --usage-period is not continued.
    if (last !== null && last.record.periodMs === periodMs && !isClosed(last.record)) this.#open = opened(last.record);
  }

  /**
   * Adds the traffic counted from `fromMs` to `toMs` (Unix milliseconds). Throws what `write` throws, but the traffic
   * is added even then.
   */
  add(added: readonly Added[], fromMs: number, toMs: number): void {
    // A read can come just after a period's end, so the traffic goes to the period that contains its midpoint.
    const start = periodOf((Math.min(fromMs, toMs) + toMs) / 2, this.deps.periodMs);
    if (this.#open !== undefined && start > this.#open.periodStartMs) {
      const endMs = this.#open.periodStartMs + this.deps.periodMs;
      if (fromMs <= endMs) this.#open.untilMs = endMs; // counting covered the period up to its end
      this.#close();
      // the clock had been ahead
    } else if (this.#open !== undefined && !isPast(this.#open.periodStartMs, toMs)) this.#close();
    if (this.#open === undefined && added.length === 0) return this.#write();
    const at = (this.#open ??= this.#begin(start, this.deps.partsOf?.(start) ?? 0));
    at.untilMs = Math.min(at.periodStartMs + this.deps.periodMs, Math.max(at.untilMs, toMs));
    for (const one of added) {
      try {
        this.#enter(one);
      } catch (error) {
        if (!(error instanceof RecordError)) throw error;
        this.deps.onLeftOut(itemOf(one), error);
      }
    }
    if (toMs >= at.periodStartMs + this.deps.periodMs) this.#close();
    else this.#sign();
    this.#write();
  }

  #write(): void {
    for (const [id, statement] of this.#unwritten) {
      this.deps.write(statement);
      this.#unwritten.delete(id);
    }
  }

  /** Throws RecordError, before it adds anything, if a report cannot contain this delta. */
  #enter({ of, ...more }: Added): void {
    const { bytesIn, bytesOut } = more;
    const count = (entry: UsageRow | UsageSeen) => {
      entry.meteredMs = Math.min(this.deps.periodMs, entry.meteredMs + more.meteredMs);
      carry(entry, more);
    };
    if ("far" in of) {
      checkEntry("seen", { ...of.far, ...more });
      const none = { ...of.far, meteredMs: 0, bytesIn: 0, bytesOut: 0 };
      return count(this.#room("seen", seenId(of.far), none));
    }
    const { id: allocation, job, namespace } = of.allocation;
    const price = this.deps.price();
    const empty: UsageRow & { peers: UsagePeer[] } = {
      allocation,
      job,
      namespace,
      ...(price === undefined ? {} : { priceMicroUsdPerGb: price }),
      meteredMs: 0,
      bytesIn: 0,
      bytesOut: 0,
      peers: [],
    };
    if (of.peer !== undefined && bytesIn + bytesOut === 0) return;
    checkEntry("rows", { ...empty, ...more, peers: of.peer === undefined ? [] : [{ ...of.peer, bytesIn, bytesOut }] });
    const row = this.#room("rows", rowId(empty), empty);
    if (of.peer === undefined) return count(row);
    const { key, node } = of.peer;
    const own = this.deps.price(key);
    const priced = own === undefined || own === price ? {} : { priceMicroUsdPerGb: own };
    const peer = row.peers.find((known) => known.key === key && known.priceMicroUsdPerGb === priced.priceMicroUsdPerGb);
    if (peer === undefined) {
      row.peers.push({ key, node, ...priced, bytesIn, bytesOut });
      (this.#open as Open).sizeBytes += ENTRY_BYTES + node.length;
    } else carry(peer, more);
  }

  /** Returns the entry with this ID, inserting `empty` if there is none. Starts the next part if this one is full. */
  #room<K extends "rows" | "seen">(
    list: K,
    id: string,
    empty: K extends "rows" ? UsageRow & { peers: UsagePeer[] } : UsageSeen,
  ) {
    let at = this.#open as Open;
    if (at.sizeBytes >= FULL_BYTES) {
      this.#sign();
      const { periodStartMs, part, untilMs } = at;
      at = { ...this.#begin(periodStartMs, part + 1), untilMs };
      this.#open = at;
    }
    const map = at[list] as Map<string, typeof empty>;
    const known = map.get(id);
    if (known !== undefined) return known;
    map.set(id, empty);
    at.sizeBytes += sizeOf(empty);
    return empty;
  }

  #begin(periodStartMs: number, part: number): Open {
    return {
      sizeBytes: 0,
      periodStartMs,
      part,
      untilMs: periodStartMs,
      rows: new Map(),
      seen: new Map(),
      ...(this.#last === null ? {} : { previousHash: this.#last.hash }),
    };
  }

  #close(): void {
    this.#sign();
    this.#open = undefined;
  }

  #sign(): void {
    const at = this.#open;
    const signing = this.deps.signing();
    if (at === undefined || signing === undefined || at.rows.size + at.seen.size === 0) return;
    const { node, datacenter, epoch } = signing;
    const { sizeBytes: _, rows, seen, ...place } = at;
    const statement: UsageStatement = {
      node,
      datacenter,
      epoch,
      issuedAtMs: at.untilMs,
      ...place,
      periodMs: this.deps.periodMs,
      rows: [...rows.values()].map((row) => ({ ...row, peers: [...row.peers].sort(comparePeers) })).sort(compareRows),
      seen: [...seen.values()].sort(compareSeen),
      ...(this.deps.isDefaultPrice?.() === true && { isDefaultPrice: true as const }),
    };
    this.#last = signNext(TRAFFIC_REPORTS, statement, signing);
    this.#unwritten.set(statementName(at), this.#last);
  }
}

/** Estimates the entry's encoded size in bytes. One character of a name can take three bytes. */
function sizeOf(entry: UsageRow | UsageSeen): number {
  const base = ENTRY_BYTES + Math.max(0, Buffer.byteLength(entry.allocation) - UUID_BYTES);
  if ("key" in entry) return base + entry.node.length;
  const peers = entry.peers.reduce((sum, { node }) => sum + ENTRY_BYTES + node.length, 0);
  return base + Buffer.byteLength(entry.job + entry.namespace) + peers;
}

function itemOf({ of }: Added): string {
  if ("far" in of) return `allocation ${of.far.allocation} on ${of.far.node}`;
  const peer = of.peer === undefined ? "" : `, traffic with ${of.peer.node}`;
  return `allocation ${of.allocation.id} of job ${of.allocation.job}${peer}`;
}

function carry(to: Carried, { bytesIn, bytesOut }: Carried): void {
  [to.bytesIn, to.bytesOut] = [to.bytesIn + bytesIn, to.bytesOut + bytesOut];
}

function rowId({ allocation, priceMicroUsdPerGb }: Pick<UsageRow, "allocation" | "priceMicroUsdPerGb">): string {
  return `${allocation} ${priceMicroUsdPerGb}`;
}

function seenId({ key, allocation }: Pick<UsageSeen, "key" | "allocation">): string {
  return `${key} ${allocation}`;
}

function opened({ periodStartMs, part, untilMs, previousHash, rows, seen }: UsageStatement): Open {
  return {
    sizeBytes: [...rows, ...seen].reduce((sum, entry) => sum + sizeOf(entry), 0),
    periodStartMs,
    part,
    untilMs,
    ...(previousHash === undefined ? {} : { previousHash }),
    rows: new Map(rows.map((row) => [rowId(row), { ...row, peers: row.peers.map((peer) => ({ ...peer })) }])),
    seen: new Map(seen.map((one) => [seenId(one), { ...one }])),
  };
}
