/** Formats traffic and its cost as CSV. New columns come last, so that scripts can select a column by its position. */
import type { UsageDocument, UsageLine } from "./usage.js";
import { missingText } from "./usage-notes.js";

/** Returns the CSV fields that follow the grouping columns. */
function csvValues({ confirmed, peers, ...row }: UsageLine) {
  return {
    bytes_in: row.bytesIn,
    bytes_out: row.bytesOut,
    metered_s: row.meteredMs / 1_000,
    price_usd_per_gb: row.pricePerGb,
    amount_usd: row.amountUsd,
    confirmed_bytes_in: confirmed.bytesIn,
    confirmed_bytes_out: confirmed.bytesOut,
    peers_agreed: peers.agreed,
    peers_differ: peers.differs,
    peers_unconfirmed: peers.unconfirmed,
    peers_open: peers.open,
    statement_sha256: row.statements?.join(" "),
    name: row.name,
    incomplete: row.incomplete,
    unmetered_s: row.unmeteredMs / 1_000,
    ports_only: row.portsOnly,
    unknown_destination_bytes: row.bytesByDestination?.["unknown"],
    kind: row.kind,
    partial: row.partial,
    unset_price_bytes: row.unsetPriceBytes,
    downloads_charged_from: row.downloadsChargedFrom.join(" "),
    monthly: row.monthly,
    earlier_release: row.earlierRelease,
  };
}

/**
 * Renders RFC 4180 CSV with a header line and without the final line break. The first row says what the whole range
 * lacks. Without traffic, that is the row's only value.
 */
export function usageCsv({ rows, by, total, missing }: UsageDocument): string {
  const valuesOf = (row: UsageLine, lacks = "") => ({
    ...Object.fromEntries(by.map((dimension) => [dimension === "period" ? "period_start" : dimension, row[dimension]])),
    ...csvValues(row),
    namespace: row.namespace,
    missing: lacks,
    priced_amount_usd: row.pricedAmountUsd,
    unpriced_bytes: row.unpricedBytes,
  });
  const headings = Object.keys(valuesOf(total));
  const lacks = missing.map((entry) => missingText(entry)).join("; ");
  const lines =
    rows.length === 0 && missing.length > 0
      ? [headings.map((heading) => (heading === "missing" ? lacks : ""))]
      : rows.map((row, i) => Object.values(valuesOf(row, i === 0 ? lacks : "")));
  return [headings, ...lines].map((line) => line.map((value) => csvField(`${value ?? ""}`)).join(",")).join("\r\n");
}

/**
 * Quotes a field and guards against CSV injection: job names come from users, and spreadsheets run `=…` as a formula.
 */
function csvField(value: string): string {
  const plain = /^[=+\-@\t]/.test(value) ? `'${value}` : value;
  return /[",\r\n]/.test(plain) ? `"${plain.replaceAll('"', '""')}"` : plain;
}
