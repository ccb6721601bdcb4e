/**
 * Defines the monthly total, in which a node signs the sum of its traffic reports of one calendar month in UTC. It
 * stays in KV after those reports have expired. proto/ibrl.proto explains the fields.
 */
import { ibrl } from "../../proto/messages.js";
import { usagePrefix } from "../records/consul-documents.js";
import type { Purpose } from "../records/envelope.js";
import {
  converted,
  flag,
  int,
  list,
  matching,
  message,
  name,
  nonEmpty,
  optional,
  payload,
  RecordError,
  type RecordOf,
  stringEnum,
  text,
  time,
} from "../../base/fields.js";
import { startOfMonth } from "../../base/text/time-text.js";
import type { UsageQuery } from "./usage-record.js";

const amountField = nonEmpty(converted(matching(/^\d{1,40}$/), BigInt, String));
const chargeFields = {
  destination: text,
  bytesIn: int(),
  bytesOut: int(),
  /** The amount is in 1e-15 US dollars. It is absent if some of the traffic had no price. */
  amountFemtoUsd: amountField,
  priceMicroUsdPerGb: { ...optional(int()), wire: "price_microusd_per_gb" },
  isIncomingCharged: flag,
  unsetPriceBytes: int(),
  /** These two are present in a sum that has no amount. Read them with pricedAmountOf() and unpricedBytesOf(). */
  unpricedBytes: optional(int()),
  pricedFemtoUsd: amountField,
};
export interface Charge extends RecordOf<typeof chargeFields> {}

/** A mark says what was not known about some of a row's traffic. `earlier-release` means a sidecar up to 0.5. */
export type Mark = "ports-only" | "partial" | "default-price" | "earlier-release";

const rowFields = {
  kind: stringEnum(["job", "other-jobs", "remainder"]),
  namespace: text,
  job: text,
  name: nonEmpty(text),
  meteredMs: int(),
  unmeteredMs: int(),
  /** Any text is accepted, so that a later release can add marks. */
  marks: list(converted(text, (mark) => mark as Mark, String)),
  charges: list(message(chargeFields)),
};
export interface MonthlyRow extends RecordOf<typeof rowFields> {}

const gapFields = { fromMs: time, untilMs: time, missingMs: int() };
export interface Gap extends RecordOf<typeof gapFields> {}

const coverageFields = { fromMs: time, untilMs: time, isFirst: flag, gaps: list(message(gapFields)) };
export interface Coverage extends RecordOf<typeof coverageFields> {}

const totalFields = {
  node: name,
  datacenter: name,
  epoch: int(),
  issuedAtMs: time,
  monthStartMs: time,
  lastPeriodMs: time,
  coverage: message(coverageFields),
  rows: list(message(rowFields)),
};
export interface MonthlyTotal extends RecordOf<typeof totalFields> {}

export const MONTHLY_TOTAL: Purpose<MonthlyTotal> = {
  domain: "ibrl/v1/monthly-total",
  type: ibrl.v1.PayloadType.MONTHLY_TOTAL,
  maxBytes: 320 * 1024,
  ...payload(
    () => ibrl.v1.MonthlyTotal,
    message(totalFields, ({ monthStartMs, lastPeriodMs }) => {
      if (startOfMonth(lastPeriodMs) !== monthStartMs)
        throw new RecordError("last_period_ms", "is not in the month that begins at month_start_ms");
    }),
  ),
};

/** Formats the month as `2026-11`. */
export function formatMonth(atMs: number): string {
  return new Date(atMs).toISOString().slice(0, 7);
}

/**
 * The key has no hyphen, which tells it from a traffic report's. It ends in the ID of the key that
 * began the total, so that a reinstalled node does not overwrite its predecessor's.
 */
export function monthlyTotalKey({ datacenter, node, monthStartMs }: MonthlyTotal, publicKeyHex: string): string {
  const month = formatMonth(monthStartMs).replace("-", "");
  return `${usagePrefix(datacenter, node)}month.${month}.${publicKeyHex.slice(0, 16)}`;
}

/** Returns the start of the month that a monthly total's KV key names, or undefined for any other key. */
export function parseMonthStart(key: string): number | undefined {
  const [, year, month] = /\/month\.(\d{4})(\d\d)\.[0-9a-f]{16}$/.exec(key) ?? [];
  return year === undefined ? undefined : Date.UTC(Number(year), Number(month) - 1);
}

export function containsPeriod({ monthStartMs, lastPeriodMs }: MonthlyTotal, periodStartMs: number): boolean {
  return periodStartMs >= monthStartMs && periodStartMs <= lastPeriodMs;
}

/** A total cannot be divided, so a query can use it only if it selects all of its periods. */
export function isWithinQuery(total: MonthlyTotal, { node = total.node, fromMs, toMs }: UsageQuery): boolean {
  return total.node === node && total.monthStartMs >= fromMs && (toMs === 0 || total.lastPeriodMs < toMs);
}
