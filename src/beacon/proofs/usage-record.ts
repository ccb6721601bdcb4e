/**
 * Defines traffic reports, which the code calls usage statements. In one, a node signs its workloads' traffic in a
 * period. It also signs what it exchanged with its peers' workloads, so that their reports can be cross-checked.
 * src/features/traffic counts the traffic, and usage.ts compares the reports. Directions are as seen from the
 * workload, bytes include IP headers, and times are Unix milliseconds.
 */

import { ibrl } from "../../proto/messages.js";
import { parseSignedDocument, usagePrefix } from "../records/consul-documents.js";
import type { Purpose, Signed } from "../records/envelope.js";
import {
  converted,
  nonEmpty,
  hex,
  int,
  list,
  trueOrAbsent,
  MAX_U32,
  message,
  name,
  type RecordOf,
  optional,
  payload,
  RecordError,
  seconds,
  text,
  time,
  compareStrings,
} from "../../base/fields.js";
import { KEY_BYTES, keyIdOf } from "../records/keys.js";
import { TRAFFIC_ENDS } from "../records/prices.js";
import { HASH_BYTES } from "../../base/merkle.js";

/**
 * The maximum length of each list in a traffic report. In practice the report's byte limit is reached first, and the
 * node then signs the report in several parts.
 */
const MAX_ENTRIES = 10_000;
const MAX_PERIOD_MS = 86_400_000;

const byteCountFields = { bytesIn: int(), bytesOut: int() };
export interface ByteCounts extends RecordOf<typeof byteCountFields> {}
const priceField = { ...optional(int()), wire: "price_microusd_per_gb" };

const peerTrafficFields = {
  /** `key` is the peer's whole public key in lower-case hex, and `node` is its name. */
  key: hex(KEY_BYTES),
  node: name,
  ...byteCountFields,
};
const pricedPeerTrafficFields = {
  ...peerTrafficFields,
  /** Releases up to 0.4 sign a price here if it differs from the row's. Later ones sign a row for each price. */
  priceMicroUsdPerGb: priceField,
};
export interface UsagePeer extends RecordOf<typeof pricedPeerTrafficFields> {}

const trafficEndFields = {
  to: converted(text, (to) => TRAFFIC_ENDS.find((known) => known === to) ?? "unknown", String),
  node: nonEmpty(text),
  zone: nonEmpty(text),
  /** The name of the address range if `to` is `range`. */
  range: nonEmpty(text),
};
/** The other end of some traffic, whichever end opened the connection. */
export interface TrafficEnd extends RecordOf<typeof trafficEndFields> {}

const destinationFields = {
  ...trafficEndFields,
  ...byteCountFields,
  /** The operator set no price for these bytes. A row cannot have this mark, because a set price can equal the default. */
  isDefaultPrice: { ...trueOrAbsent, wire: "default_price" },
};
export interface UsageDestination extends RecordOf<typeof destinationFields> {}

const pricedTrafficFields = { ...destinationFields, priceMicroUsdPerGb: priceField };
export interface PricedTraffic extends RecordOf<typeof pricedTrafficFields> {}

const allocationRowFields = {
  allocation: text,
  job: text,
  namespace: text,
  /** The allocation's packets were counted for this long within the report's period. */
  meteredMs: int(),
  ...byteCountFields,
  /** The price holds for both directions, so bytes with another price get another row. It is absent if unknown. */
  priceMicroUsdPerGb: priceField,
  /** The bytes that each peer exchanged with the allocation's ports, sorted by public key. */
  peers: list(message(pricedPeerTrafficFields), MAX_ENTRIES, (a, b) => comparePeers(a, b) < 0),
  destinations: nonEmpty(list(message(destinationFields), MAX_ENTRIES)),
  name: nonEmpty(text),
  /** How long the allocation existed within the period while nothing was counted. */
  unmeteredMs: optional(int()),
  /** The allocation has no known address of its own, so the connections that it opened were not counted. */
  portsOnly: trueOrAbsent,
  /** The periodic or parameterized job of which the job is a run. */
  parentJob: nonEmpty(text),
  /** Some of the allocation's traffic could not be attributed to it. */
  partial: trueOrAbsent,
};
export interface UsageRow extends RecordOf<typeof allocationRowFields> {}

const peerWorkloadTrafficFields = {
  ...peerTrafficFields,
  allocation: text,
  /**
   * How long the signer counted its traffic with the peer's workload. A workload without traffic is still listed, with
   * 0 bytes, which contradicts the peer if it claims traffic.
   */
  meteredMs: int(),
};
/** The traffic that the signer exchanged with a workload on a peer. `key` and `node` identify that peer. */
export interface PeerWorkloadTraffic extends RecordOf<typeof peerWorkloadTrafficFields> {}

const ENTRY_CODECS = { rows: message(allocationRowFields), seen: message(peerWorkloadTrafficFields) };

/** Throws RecordError if a field of this entry of a traffic report is out of range. */
export function validateUsageEntry(...[kind, entry]: ["rows", UsageRow] | ["seen", PeerWorkloadTraffic]): void {
  ENTRY_CODECS[kind].read(ENTRY_CODECS[kind].write(entry as UsageRow & PeerWorkloadTraffic));
}

const usageStatementFields = {
  node: name,
  datacenter: name,
  epoch: int(),
  issuedAtMs: time,
  periodStartMs: time,
  periodMs: seconds("period_s", MAX_PERIOD_MS),
  /** If one period's traffic does not fit into one report, it is split into parts, which are numbered from 0. */
  part: int(MAX_U32),
  /**
   * The byte counts cover the time from `periodStartMs` to this time. It is before the period's end in an interim
   * report.
   */
  untilMs: int(),
  /** The SHA-256 of the node's previous signed report in lower-case hex. It is absent in the first one. */
  previousHash: { ...nonEmpty(hex(HASH_BYTES)), wire: "previous" },
  rows: list(message(allocationRowFields), MAX_ENTRIES, (a, b) => compareRows(a, b) < 0),
  /** True if the operator set no price, so that the report uses the default price. */
  isDefaultPrice: { ...trueOrAbsent, wire: "default_price" },
  seen: list(message(peerWorkloadTrafficFields), MAX_ENTRIES, (a, b) => comparePeerWorkloadTraffic(a, b) < 0),
  /** The traffic on the node's uplinks that is in no row, by destination and price. */
  remainder: nonEmpty(list(message(pricedTrafficFields), MAX_ENTRIES)),
  /** How long the uplinks were counted in this part of the report. Releases up to 0.5 do not count them. */
  uplinkMeteredMs: optional(int()),
  /** The uplinks were first counted at this time in this part of the report. */
  uplinkSinceMs: optional(int()),
};
export interface UsageStatement extends RecordOf<typeof usageStatementFields> {}

/** The size limit keeps a report, in base64 inside a JSON document, below Consul's 512 KiB for a KV value. */
export const USAGE: Purpose<UsageStatement> = {
  domain: "ibrl/v1/usage",
  type: ibrl.v1.PayloadType.USAGE,
  maxBytes: 320 * 1024,
  ...payload(
    () => ibrl.v1.UsageStatement,
    message(usageStatementFields, ({ periodStartMs, periodMs, untilMs, rows, seen: others }) => {
      if (periodStartMs % periodMs !== 0)
        throw new RecordError("period_start_ms", "is not a multiple of the period's length");
      if (untilMs < periodStartMs || untilMs > periodStartMs + periodMs)
        throw new RecordError("until_ms", "is not in its period");
      if ([...rows, ...others].some(({ meteredMs }) => meteredMs > periodMs))
        throw new RecordError("metered_ms", "is longer than the period");
    }),
  ),
};

/** Returns whether the report covers its whole period. */
export function coversWholePeriod({
  untilMs,
  periodStartMs,
  periodMs,
}: Pick<UsageStatement, "untilMs" | "periodStartMs" | "periodMs">): boolean {
  return untilMs >= periodStartMs + periodMs;
}

/** Returns the name under which a node stores this report in KV and on disk. */
export function statementName({ periodStartMs, part }: Pick<UsageStatement, "periodStartMs" | "part">): string {
  return `${periodStartMs}-${part}`;
}

export function parsePeriodStart(name: string): number {
  return Number(name.split("-")[0]);
}

/** Sorts one node's reports by period, then by part, and then by how much of the period they cover. */
export function compareStatements(a: UsageStatement, b: UsageStatement): number {
  return a.periodStartMs - b.periodStartMs || a.part - b.part || a.untilMs - b.untilMs;
}

/**
 * Defines the canonical order of a traffic report's rows (by allocation, then price), so that the same figures always
 * have the same encoding.
 */
export function compareRows(a: UsageRow, b: UsageRow): number {
  return compareStrings(a.allocation, b.allocation) || (a.priceMicroUsdPerGb ?? -1) - (b.priceMicroUsdPerGb ?? -1);
}
export function comparePeers(a: UsagePeer, b: UsagePeer): number {
  return compareStrings(a.key, b.key) || (a.priceMicroUsdPerGb ?? -1) - (b.priceMicroUsdPerGb ?? -1);
}
export function comparePeerWorkloadTraffic(a: PeerWorkloadTraffic, b: PeerWorkloadTraffic): number {
  return comparePeers(a, b) || compareStrings(a.allocation, b.allocation);
}

export function floorToPeriodStart(ms: number, periodMs: number): number {
  return Math.floor(ms / periodMs) * periodMs;
}

export function usageKey(record: Pick<UsageStatement, "node" | "datacenter" | "periodStartMs" | "part">): string {
  return usagePrefix(record.datacenter, record.node) + statementName(record);
}

/** Returns the KV key to which a report moves when a new machine takes its node's name. */
export function inheritedUsageKey(key: string, signerHex: string): string {
  return `${key}.${keyIdOf(signerHex)}`;
}

export function isInheritedUsageKey(key: string): boolean {
  return /\/\d+-\d+\.[0-9a-f]{16}$/.test(key);
}

/** Parses a traffic report's KV key into its node and period start. Returns undefined for any other key. */
export function parseUsageKey(key: string): { node: string; periodStartMs: number } | undefined {
  const [, node, start] = /([^/]+)\/(\d{1,16})-\d{1,6}(?:\.[0-9a-f]{16})?$/.exec(key) ?? [];
  return node === undefined || start === undefined ? undefined : { node, periodStartMs: Number(start) };
}

/**
 * The query selects the traffic reports whose period starts at or after `fromMs` and before `toMs`. A `toMs` of 0 means
 * no upper limit.
 */
export interface UsageQuery {
  /** If the field is absent, the query selects all nodes. */
  node?: string;
  fromMs: number;
  toMs: number;
}

export function matchesUsageQuery(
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

/** Returns the signed bytes without verifying them, or null if the document has none. */
export function extractSignedUsageBytes(document: Uint8Array): Uint8Array | null {
  return parseSignedDocument(document)?.sealed ?? null;
}
