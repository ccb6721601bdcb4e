import { MONTHLY_TOTAL } from "../../../../../src/beacon/proofs/monthly-total.js";
import { signRecord } from "../../../../../src/beacon/records/envelope.js";
import { DAY_MS, startOfMonth } from "../../../../../src/base/text/time-text.js";
import { findSpareReports } from "../../../../../src/features/traffic/bill/expiry.js";
import { identity } from "../../../../harness/records.js";
import { PERIOD_MS, START_MS, statement } from "../../../../harness/usage.js";

const startOf = (period: number) => START_MS + period * PERIOD_MS;

function entry(key: string, sealed: Uint8Array) {
  const document = JSON.stringify({ v: 1, sealed: Buffer.from(sealed).toString("base64") });
  return { key, value: Buffer.from(document), modifyIndex: "1" };
}

function report(period: number) {
  const untilMs = startOf(period + 1);
  const { sealed } = statement({ periodStartMs: startOf(period), untilMs, issuedAtMs: untilMs }, identity(1));
  return entry(`report-${period}`, sealed);
}

function total(signer: number, lastPeriod: number) {
  const untilMs = startOf(lastPeriod + 1);
  const record = {
    node: "node-1",
    datacenter: "dc1",
    epoch: 1,
    issuedAtMs: untilMs,
    monthStartMs: startOfMonth(START_MS),
    lastPeriodMs: startOf(lastPeriod),
    coverage: { fromMs: START_MS, untilMs, isFirst: true, gaps: [] },
    rows: [],
  };
  return entry(`total-${signer}`, signRecord(MONTHLY_TOTAL, record, identity(signer)));
}

describe("findSpareReports", () => {
  test.each([
    ["all but the newest report if their signer's total has them", [total(1, 2)], ["report-0", "report-1"]],
    ["no report that only a successor's total spans", [total(2, 9)], []],
    ["only the reports in their signer's total, beside a successor's", [total(1, 0), total(2, 9)], ["report-0"]],
  ])("finds %s", (_, totals, spare) => {
    expect([...findSpareReports([...[0, 1, 2].map(report), ...totals], START_MS + 8 * DAY_MS)]).toEqual(spare);
  });
});
