/**
 * Checks that a traffic report is signed as it grows, closed at its period's end, continued after a restart, and not
 * lost to a full disk.
 */
import { omitUndefined } from "../../../../../src/base/omit-undefined.js";
import type { Signed } from "../../../../../src/beacon/records/envelope.js";
import type { UsageStatement } from "../../../../../src/beacon/proofs/usage-record.js";
import { coverageOfPeriod } from "../../../../../src/features/traffic/bill/coverage.js";
import { type LedgerEntry, TrafficLedger } from "../../../../../src/features/traffic/reports/traffic-ledger.js";
import { identity } from "../../../../harness/records.js";
import { keyOf, PERIOD_MS, START_MS } from "../../../../harness/usage.js";

let written: Signed<UsageStatement>[];
let price: number | undefined;
let disk: "works" | "full";
beforeEach(() => {
  [written, price, disk] = [[], 10_000, "works"];
});

function ledger(last: Signed<UsageStatement> | null = null): TrafficLedger {
  return new TrafficLedger({
    periodMs: PERIOD_MS,
    last,
    signing: () => ({ node: "node-1", datacenter: "dc1", epoch: 1, identity: identity(1) }),
    price: ({ to }, direction) =>
      to === "range" && direction === "in"
        ? { priceMicroUsdPerGb: 0 }
        : omitUndefined({ priceMicroUsdPerGb: to === "same-zone" ? 500 : price }),
    onLeftOut: (_, error) => {
      throw error;
    },
    write: (statement) => {
      if (disk === "full") throw new Error("no space left");
      written.push(statement);
    },
  });
}

const allocation = (id = "a-1") => ({ id, job: "web", namespace: "default", endpoints: [] });
const delta = (bytesIn: number, bytesOut: number, id = "a-1"): LedgerEntry => ({
  of: { allocation: allocation(id) },
  bytesIn,
  bytesOut,
  meteredMs: 1_000,
});
const newest = () => written.at(-1)?.record;

describe("TrafficLedger", () => {
  test("puts the two directions into two rows if their prices differ", () => {
    const end = { to: "range", range: "db" } as const;
    ledger().add([{ end, ...delta(30, 4) }], START_MS, START_MS + 1_000);
    expect(newest()?.rows).toMatchObject([
      { priceMicroUsdPerGb: 0, bytesIn: 30, bytesOut: 0, meteredMs: 1_000, destinations: [{ bytesIn: 30, ...end }] },
      { priceMicroUsdPerGb: 10_000, bytesIn: 0, bytesOut: 4, meteredMs: 0, destinations: [{ bytesOut: 4, ...end }] },
    ]);
  });

  test("signs the remainder of a node without jobs, and continues it after a restart without the time between", () => {
    const remainder = [{ end: { to: "same-zone", node: "node-2" }, bytesIn: 5, bytesOut: 7 }] as const;
    ledger().add([], START_MS, START_MS + 1_000, { sinceMs: 0, remainder });
    ledger(written.at(-1)).add([], START_MS + 9_000, START_MS + 9_500, { sinceMs: START_MS + 9_000, remainder });
    expect(newest()).toMatchObject({ rows: [], uplinkMeteredMs: 1_500 });
    expect(newest()?.remainder).toEqual([{ to: "same-zone", bytesIn: 10, bytesOut: 14, priceMicroUsdPerGb: 500 }]);
  });

  test("tells a restart in the node's first period from the time before it began to count", () => {
    const [beganMs, restartedMs] = [START_MS + 3_000, START_MS + 9_000];
    ledger().add([], beganMs, beganMs + 1_000, { sinceMs: beganMs, remainder: [] });
    ledger(written.at(-1)).add([], restartedMs, restartedMs + 500, { sinceMs: restartedMs, remainder: [] });
    expect(coverageOfPeriod([written.at(-1)!])).toMatchObject({ fromMs: beganMs, gaps: [{ missingMs: 5_000 }] });
  });

  test("signs traffic at once, in one row per price, with each peer's part", () => {
    const account = ledger();
    account.add(
      [
        delta(1, 2),
        {
          of: { allocation: allocation(), peer: { key: keyOf(identity(2)), node: "node-2" } },
          bytesIn: 1,
          bytesOut: 1,
          meteredMs: 1_000,
        },
      ],
      START_MS,
      START_MS + 1_000,
    );
    price = 20_000;
    account.add([delta(10, 20)], START_MS + 1_000, START_MS + 2_000);
    account.add(
      [
        delta(100, 200),
        {
          of: { far: { key: keyOf(identity(3)), node: "node-3", allocation: "b-1" } },
          bytesIn: 0,
          bytesOut: 0,
          meteredMs: 500,
        },
      ],
      START_MS + 2_000,
      START_MS + 3_000,
    );
    expect(newest()).toMatchObject({
      periodStartMs: START_MS,
      untilMs: START_MS + 3_000,
      rows: [
        {
          allocation: "a-1",
          priceMicroUsdPerGb: 10_000,
          bytesIn: 1,
          bytesOut: 2,
          meteredMs: 1_000,
          peers: [{ node: "node-2", bytesIn: 1, bytesOut: 1 }],
        },
        { allocation: "a-1", priceMicroUsdPerGb: 20_000, bytesIn: 110, bytesOut: 220, meteredMs: 2_000, peers: [] },
      ],
      seen: [{ node: "node-3", allocation: "b-1", bytesIn: 0, meteredMs: 500 }],
    });
  });

  test("prices traffic by its end, names the eight busiest of 1,000 nodes, and sums the rest by zone", () => {
    const near = { to: "same-zone", zone: "a" } as const;
    const entries = Array.from({ length: 1_000 }, (_, n) => ({ ...delta(0, n), end: { ...near, node: `n${n}` } }));
    ledger().add([...entries, { ...delta(3, 4), end: { to: "internet" } }], START_MS, START_MS + 1_000);
    const named = [999, 998, 997, 996, 995, 994, 993, 992].map((n) => ({ node: `n${n}`, bytesOut: n }));
    expect(newest()?.rows).toMatchObject([
      { priceMicroUsdPerGb: 500, bytesOut: 499_500, destinations: [{ ...near, bytesOut: 491_536 }, ...named] },
      { priceMicroUsdPerGb: 10_000, destinations: [{ to: "internet", bytesIn: 3, bytesOut: 4 }] },
    ]);
  });

  test("signs each gap once, from the start of the allocation or of the period", () => {
    const restartAt = (ms: number) => {
      const first = { ...delta(0, 0), meteredMs: 0, existsSinceMs: START_MS + 5_000 };
      ledger(written.at(-1)).add([first], START_MS + ms, START_MS + ms);
      return newest()?.rows[0]?.unmeteredMs;
    };
    ledger().add([delta(1, 1)], START_MS + 5_000, START_MS + 6_000);
    expect([24_000, 30_000, PERIOD_MS + 7_000].map(restartAt)).toEqual([18_000, 24_000, 7_000]);
  });

  test("assigns a read just after a period's end to that period, and chains the next report to it", () => {
    const account = ledger();
    account.add([delta(1, 1)], START_MS, START_MS + 30_000);
    account.add([delta(2, 2)], START_MS + 30_000, START_MS + PERIOD_MS + 20);
    const closed = written.at(-1);
    expect(closed?.record).toMatchObject({
      periodStartMs: START_MS,
      untilMs: START_MS + PERIOD_MS,
      rows: [{ bytesIn: 3 }],
    });
    account.add([delta(4, 4)], START_MS + PERIOD_MS + 20, START_MS + PERIOD_MS + 1_000);
    expect(newest()).toMatchObject({
      periodStartMs: START_MS + PERIOD_MS,
      untilMs: START_MS + PERIOD_MS + 1_000,
      previousHash: closed?.hash,
      rows: [{ bytesIn: 4 }],
    });
  });

  test("assigns a read that mostly falls after a period's end to the next period, and closes the old one", () => {
    const account = ledger();
    account.add([delta(1, 1)], START_MS, START_MS + PERIOD_MS - 1);
    account.add([delta(2, 2)], START_MS + PERIOD_MS - 1, START_MS + PERIOD_MS + 50);
    expect(written.map(({ record }) => [record.periodStartMs, record.untilMs, record.rows[0]?.bytesIn])).toEqual([
      [START_MS, START_MS + PERIOD_MS - 1, 1],
      [START_MS, START_MS + PERIOD_MS, 1],
      [START_MS + PERIOD_MS, START_MS + PERIOD_MS + 50, 2],
    ]);
  });

  test("writes no report for a period without workloads", () => {
    const account = ledger();
    for (let i = 0; i < 5; i++) account.add([], START_MS + i * PERIOD_MS, START_MS + (i + 1) * PERIOD_MS);
    expect(written).toEqual([]);
  });

  test("continues the report after a restart within its period, and starts a new one after a later restart", () => {
    ledger().add([delta(1, 1)], START_MS, START_MS + 1_000);
    ledger(written.at(-1)).add([delta(2, 2)], START_MS + 5_000, START_MS + 6_000);
    expect(newest()).toMatchObject({ untilMs: START_MS + 6_000, rows: [{ bytesIn: 3, meteredMs: 2_000 }] });
    const before = written.at(-1);
    ledger(before ?? null).add([delta(4, 4)], START_MS + 5 * PERIOD_MS, START_MS + 5 * PERIOD_MS + 500);
    expect(newest()).toMatchObject({
      periodStartMs: START_MS + 5 * PERIOD_MS,
      rows: [{ bytesIn: 4 }],
      previousHash: before?.hash,
    });
  });

  test("adds to the open period if the clock goes back, and creates no earlier one", () => {
    const account = ledger();
    account.add([delta(1, 1)], START_MS + 20_000, START_MS + 30_000);
    account.add([delta(2, 2)], START_MS + 30_000, START_MS - 5_000);
    expect(newest()).toMatchObject({ periodStartMs: START_MS, untilMs: START_MS + 30_000, rows: [{ bytesIn: 3 }] });
  });

  test("writes all reports, including a closed one, once a full disk has space again", () => {
    const account = ledger();
    account.add([delta(1, 1)], START_MS, START_MS + 1_000);
    disk = "full";
    expect(() => account.add([delta(2, 2)], START_MS + 1_000, START_MS + PERIOD_MS)).toThrow("no space left");
    expect(() => account.add([delta(4, 4)], START_MS + PERIOD_MS, START_MS + PERIOD_MS + 1_000)).toThrow(
      "no space left",
    );
    disk = "works";
    account.add([delta(8, 8)], START_MS + PERIOD_MS + 1_000, START_MS + PERIOD_MS + 2_000);
    expect(written.slice(1).map(({ record }) => [record.periodStartMs, record.rows[0]?.bytesIn])).toEqual([
      [START_MS, 3],
      [START_MS + PERIOD_MS, 12],
    ]);
  });

  test("splits a period that exceeds one report into parts that together have all rows", () => {
    const account = ledger();
    for (let i = 0; i < 6_000; i += 1_000) {
      account.add(
        Array.from({ length: 1_000 }, (_, n) => delta(1, 0, `allocation-${String(i + n).padStart(24, "0")}`)),
        START_MS + i,
        START_MS + i + 1_000,
      );
    }
    const parts = new Map(written.map(({ record }) => [record.part, record]));
    expect(parts.size).toBeGreaterThan(1);
    expect([...parts.values()].reduce((sum, { rows }) => sum + rows.length, 0)).toBe(6_000);
  });
});
