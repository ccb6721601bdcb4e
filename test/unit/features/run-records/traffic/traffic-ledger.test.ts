/**
 * Checks that a traffic report is signed as it grows, closed at its period's end, continued after a restart, and not
 * lost to a full disk.
 */
import type { Signed } from "../../../../../src/beacon/records/envelope.js";
import type { UsageStatement } from "../../../../../src/beacon/proofs/usage-record.js";
import type { TrafficDelta } from "../../../../../src/features/run-records/traffic/accounts.js";
import { TrafficLedger } from "../../../../../src/features/run-records/traffic/traffic-ledger.js";
import { identity } from "../../../../harness/records.js";
import { keyOf, PERIOD_MS, START_MS } from "../../../../harness/usage.js";

let written: Signed<UsageStatement>[];
let price: number | undefined;
/** These prices override `price`, and are keyed by the peer's public key. */
let peerPrices: Map<string, number>;
let disk: "works" | "full";
beforeEach(() => {
  [written, price, disk, peerPrices] = [[], 10_000, "works", new Map()];
});

function ledger(last: Signed<UsageStatement> | null = null): TrafficLedger {
  return new TrafficLedger({
    periodMs: PERIOD_MS,
    last,
    signing: () => ({ node: "node-1", datacenter: "dc1", epoch: 1, identity: identity(1) }),
    price: (peer = "") => peerPrices.get(peer) ?? price,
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
const delta = (bytesIn: number, bytesOut: number, id = "a-1"): TrafficDelta => ({
  of: { allocation: allocation(id) },
  bytesIn,
  bytesOut,
  meteredMs: 1_000,
});
const newest = () => written.at(-1)?.record;

describe("TrafficLedger", () => {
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

  test("gives a peer's traffic its own price if that differs from the row's", () => {
    const account = ledger();
    const [near, far] = [keyOf(identity(2)), keyOf(identity(3))];
    const peerDelta = (key: string, node: string): TrafficDelta => ({
      of: { allocation: allocation(), peer: { key, node } },
      bytesIn: 0,
      bytesOut: 10,
      meteredMs: 1_000,
    });
    peerPrices.set(near, 0);
    account.add([delta(0, 100), peerDelta(near, "node-2"), peerDelta(far, "node-3")], START_MS, START_MS + 1_000);
    peerPrices.set(near, 500);
    account.add([peerDelta(near, "node-2")], START_MS + 1_000, START_MS + 2_000);
    const [row] = newest()?.rows ?? [];
    expect(row?.priceMicroUsdPerGb).toBe(10_000);
    expect(
      new Map(
        row?.peers.map(({ node, priceMicroUsdPerGb = -1, bytesOut }) => [
          `${node} ${String(priceMicroUsdPerGb)}`,
          bytesOut,
        ]),
      ),
    ).toEqual(
      new Map([
        ["node-2 0", 10],
        ["node-2 500", 10],
        ["node-3 -1", 10],
      ]),
    );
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
