/**
 * A traffic report, in the code a usage statement: what a node signs of the bytes that it carried for its workloads in a
 * period. It has the node's own counters, and what it exchanged with workloads of its peers, by which others can check
 * theirs. Not how it is counted (src/features/run-records) and not how the two are put together (usage.ts). In and out are the
 * workload's, in bytes of IP packets, headers included. Times are Unix milliseconds.
 */

import { ibrl } from "../../proto/messages.js";
import { parseSignedDocument, usagePrefix } from "../records/consul-documents.js";
import type { Purpose, Signed } from "../records/envelope.js";
import {
  filled,
  hex,
  int,
  list,
  mark,
  MAX_U32,
  message,
  name,
  type Of,
  optional,
  payload,
  RecordError,
  seconds,
  text,
  time,
} from "../records/fields.js";
import { KEY_BYTES } from "../records/keys.js";
import { HASH_BYTES } from "../merkle.js";

const wire = ibrl.v1;
/** More than fits in one: a node with so much in a period signs several parts. */
const MAX_ENTRIES = 10_000;
const MAX_PERIOD_MS = 86_400_000;

const carried = { bytesIn: int(), bytesOut: int() };
export interface Carried extends Of<typeof carried> {}
const price = { ...optional(int()), wire: "price_microusd_per_gb" };

const peer = {
  /** Lower-case hex of the whole key, and the node's name for people. */
  key: hex(KEY_BYTES),
  node: name,
  ...carried,
};
const pricedPeer = {
  ...peer,
  /** Of this traffic, if it is not that of the row. */
  priceMicroUsdPerGb: price,
};
export interface UsagePeer extends Of<typeof pricedPeer> {}

const row = {
  allocation: text,
  job: text,
  namespace: text,
  /** How long of the period its packets were counted. */
  meteredMs: int(),
  ...carried,
  /** While it was carried, to where no node of the cluster is; absent where the node had none. */
  priceMicroUsdPerGb: price,
  /** Of these bytes, what was exchanged with peers. In the order of their keys. */
  peers: list(message(pricedPeer), MAX_ENTRIES, (a, b) => comparePeers(a, b) < 0),
};
export interface UsageRow extends Of<typeof row> {}

const seen = {
  ...peer,
  allocation: text,
  /** One that was counted and exchanged nothing is there with 0 bytes: it contradicts who says otherwise. */
  meteredMs: int(),
};
/** By the key of the node that the workload runs on. */
export interface UsageSeen extends Of<typeof seen> {}

const ENTRIES = { rows: message(row), seen: message(seen) };

/** Throws RecordError if a report cannot contain this entry. */
export function checkEntry(...[kind, entry]: ["rows", UsageRow] | ["seen", UsageSeen]): void {
  ENTRIES[kind].read(ENTRIES[kind].write(entry as UsageRow & UsageSeen));
}

const statement = {
  node: name,
  datacenter: name,
  epoch: int(),
  issuedAtMs: time,
  periodStartMs: time,
  periodMs: seconds("period_s", MAX_PERIOD_MS),
  /** Of a period with more rows than fit, from 0. */
  part: int(MAX_U32),
  /** The figures are those up to here. */
  untilMs: int(),
  /** Lower-case hex SHA-256 of the node's sealed statement before; absent in its first. */
  previousHash: { ...filled(hex(HASH_BYTES)), wire: "previous" },
  rows: list(message(row), MAX_ENTRIES, (a, b) => compareRows(a, b) < 0),
  /** Nobody set the price in them. */
  isDefaultPrice: { ...mark, wire: "default_price" },
  seen: list(message(seen), MAX_ENTRIES, (a, b) => compareSeen(a, b) < 0),
};
export interface UsageStatement extends Of<typeof statement> {}

/** In base64 inside its JSON document it stays under Consul's 512 KiB for a KV value. */
export const USAGE: Purpose<UsageStatement> = {
  domain: "ibrl/v1/usage",
  type: wire.PayloadType.USAGE,
  maxBytes: 320 * 1024,
  ...payload(
    () => wire.UsageStatement,
    message(statement, ({ periodStartMs, periodMs, untilMs, rows, seen: others }) => {
      if (periodStartMs % periodMs !== 0) throw new RecordError("period_start_ms", "does not begin a period");
      if (untilMs < periodStartMs || untilMs > periodStartMs + periodMs)
        throw new RecordError("until_ms", "is not in its period");
      if ([...rows, ...others].some(({ meteredMs }) => meteredMs > periodMs))
        throw new RecordError("metered_ms", "is more than the period");
    }),
  ),
};

/** Its figures are those of the whole period. */
export function isClosed({
  untilMs,
  periodStartMs,
  periodMs,
}: Pick<UsageStatement, "untilMs" | "periodStartMs" | "periodMs">): boolean {
  return untilMs >= periodStartMs + periodMs;
}

/** Of a node's statement among its others: in KV, and on its disk. */
export function statementName({ periodStartMs, part }: Pick<UsageStatement, "periodStartMs" | "part">): string {
  return `${periodStartMs}-${part}`;
}

export function periodStartIn(name: string): number {
  return Number(name.split("-")[0]);
}

/** Of two statements of a node: which period and part comes first. */
export function compareStatements(a: UsageStatement, b: UsageStatement): number {
  return a.periodStartMs - b.periodStartMs || a.part - b.part || a.untilMs - b.untilMs;
}

/** Rows stand in one order, so that one account has one spelling. */
export function compareRows(a: UsageRow, b: UsageRow): number {
  return ordered(a.allocation, b.allocation) || (a.priceMicroUsdPerGb ?? -1) - (b.priceMicroUsdPerGb ?? -1);
}
export function comparePeers(a: UsagePeer, b: UsagePeer): number {
  return ordered(a.key, b.key) || (a.priceMicroUsdPerGb ?? -1) - (b.priceMicroUsdPerGb ?? -1);
}
export function compareSeen(a: UsageSeen, b: UsageSeen): number {
  return comparePeers(a, b) || ordered(a.allocation, b.allocation);
}

export function periodOf(ms: number, periodMs: number): number {
  return Math.floor(ms / periodMs) * periodMs;
}

export function ordered(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

export function usageKey(record: Pick<UsageStatement, "node" | "datacenter" | "periodStartMs" | "part">): string {
  return usagePrefix(record.datacenter, record.node) + statementName(record);
}

/** The node and the beginning of the period that a key is of; undefined for a key that is none of ours. */
export function placeOfUsage(key: string): { node: string; periodStartMs: number } | undefined {
  const [, node, start] = /([^/]+)\/(\d{1,16})-\d{1,6}$/.exec(key) ?? [];
  return node === undefined || start === undefined ? undefined : { node, periodStartMs: Number(start) };
}

/** Of periods that begin within it; an end of 0 is none. */
export interface UsageQuery {
  /** Absent: all nodes'. */
  node?: string;
  fromMs: number;
  toMs: number;
}

export function isAskedFor(
  { node, fromMs, toMs }: UsageQuery,
  place: { node: string; periodStartMs: number },
): boolean {
  return (
    (node === undefined || place.node === node) &&
    place.periodStartMs >= fromMs &&
    (toMs === 0 || place.periodStartMs < toMs)
  );
}

export function usageDocument({ record, sealed }: Signed<UsageStatement>): string {
  const { node, periodStartMs, untilMs, rows, seen } = record;
  const sum = (figure: "bytesIn" | "bytesOut") => rows.reduce((bytes, row) => bytes + row[figure], 0);
  return JSON.stringify(
    {
      v: 1,
      node,
      from: new Date(periodStartMs).toISOString(),
      until: new Date(untilMs).toISOString(),
      allocations: rows.length,
      bytesIn: sum("bytesIn"),
      bytesOut: sum("bytesOut"),
      ofPeers: seen.length,
      sealed: Buffer.from(sealed).toString("base64"),
    },
    null,
    1,
  );
}

/** The sealed bytes, unverified; null for what is no such document. */
export function sealedUsageIn(document: Uint8Array): Uint8Array | null {
  return parseSignedDocument(document)?.sealed ?? null;
}
