/**
 * The traffic report of the current period: adds counts, signs the report, and begins a new one at the end of the
 * period. A report is on disk before it is published. After a restart within the period, it continues.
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
  /** Undefined while this node is in no cluster, or another process uses its key. */
  signing: () => Signer | undefined;
  /**
   * The present price for traffic with this peer, by its key, or with hosts outside of the cluster; undefined if
   * unknown.
   */
  price: (peer?: string) => number | undefined;
  /** Nobody set it. */
  isDefaultPrice?: () => boolean;
  periodMs: number;
  /** How many parts of this period are on disk. */
  partsOf?: (periodStartMs: number) => number;
  /** The newest report on disk; null if there is none. */
  last: Signed<UsageStatement> | null;
  /** On disk when it returns. If it throws, it is written again with the next one. */
  write: (statement: Signed<UsageStatement>) => void;
  /** Called for each count that no report can contain. The other counts are reported. */
  onLeftOut: (item: string, error: RecordError) => void;
}

/**
 * Estimated size at which a report is full. With its envelope and one more entry it is still less than USAGE.maxBytes.
 */
const FULL_BYTES = 240 * 1024;
/** Size of an entry without its names, except an ID as long as a UUID. */
const ENTRY_BYTES = 112;
const UUID_BYTES = 36;

interface Open extends Pick<UsageStatement, "periodStartMs" | "part" | "untilMs" | "previousHash"> {
  sizeBytes: number;
  rows: Map<string, UsageRow & { peers: UsagePeer[] }>;
  seen: Map<string, UsageSeen>;
}

export class UsageLedger {
  #open: Open | undefined;
  /** Of the newest statement that was signed. */
  #last: Signed<UsageStatement> | null;
  /** By period and part: signed, but not yet on disk. */
  readonly #unwritten = new Map<string, Signed<UsageStatement>>();

  constructor(private readonly deps: UsageLedgerDeps) {
    const { last, periodMs } = deps;
    this.#last = last;
    // A statement of another period's length is left as it is.
    if (last !== null && last.record.periodMs === periodMs && !isClosed(last.record)) this.#open = opened(last.record);
  }

  /**
   * Adds the counts from `fromMs` to `toMs` (Unix milliseconds). Throws what `write` throws; the counts are then still
   * added.
   */
  add(added: readonly Added[], fromMs: number, toMs: number): void {
    // Reads happen at a period's end and just after it. The counts belong to the period that contains the middle.
    const start = periodOf((Math.min(fromMs, toMs) + toMs) / 2, this.deps.periodMs);
    if (this.#open !== undefined && start > this.#open.periodStartMs) {
      const endMs = this.#open.periodStartMs + this.deps.periodMs;
      if (fromMs <= endMs) this.#open.untilMs = endMs; // counting continued after the end, and belongs to the next period
      this.#close();
    } else if (this.#open !== undefined && !isPast(this.#open.periodStartMs, toMs)) this.#close(); // the clock was ahead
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

  /** Throws RecordError, before it adds anything, if a report cannot contain these counts. */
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

  /** What stands there, or `empty`: where this part of the period is full, in the next one. */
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

/** In bytes. A character of a name can take three. */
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
