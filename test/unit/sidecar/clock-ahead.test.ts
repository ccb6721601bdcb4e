/** After a clock has been wrong, each reader must ignore times in the future without deleting them. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Signed } from "../../../src/beacon/records/envelope.js";
import { type BandwidthTest, isNotInFuture, type LinkFault } from "../../../src/beacon/records/record.js";
import type { UsageStatement } from "../../../src/beacon/proofs/usage-record.js";
import { FaultLog } from "../../../src/beacon/diagnosis/detect/fault-log.js";
import { ProbeWindow } from "../../../src/beacon/quality/window.js";
import { Observations } from "../../../src/sidecar/probe/links/observations.js";
import { BandwidthTesting, type BandwidthTestingDeps } from "../../../src/features/bandwidth/testing.js";
import { TestSchedule } from "../../../src/features/bandwidth/schedule.js";
import { readHistory, writeHistory } from "../../../src/sidecar/probe/links/history-file.js";
import { TrafficLedger } from "../../../src/features/traffic/reports/traffic-ledger.js";
import {
  LinkHistory,
  type LinkStepStats,
  HISTORY_STEP_MS,
  STEPS_PER_DAY,
} from "../../../src/sidecar/probe/links/link-history.js";
import { KvStore } from "../../harness/kv-store.js";
import { identity, NOW_MS } from "../../harness/records.js";
import { reservationsIn } from "../../harness/selection.js";
import { tempDir } from "../../harness/temp-dir.js";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const { signal } = new AbortController();

describe("isNotInFuture", () => {
  test("tolerates a time up to 10 s ahead", () => {
    expect([0, 10_000, 10_001].map((aheadMs) => isNotInFuture(NOW_MS + aheadMs, NOW_MS))).toEqual([true, true, false]);
  });
});

describe("LinkHistory with a wrong clock", () => {
  const AT_MS = Math.floor(NOW_MS / HISTORY_STEP_MS) * HISTORY_STEP_MS;
  const of = (p50Us: number): [string, string, LinkStepStats][] => [
    ["a", "b", { p50Us, p95Us: p50Us, toLossRatio: 0, fromLossRatio: 0 }],
  ];
  const known = (history: LinkHistory, atMs: number) =>
    history.daySeries("a", "b", atMs).filter((moment) => moment !== undefined).length;
  let folder: string;
  beforeEach(() => (folder = tempDir("ibrl-history-")));

  test.each([DAY_MS, 400 * DAY_MS, 3 * HOUR_MS])(
    "keeps recording after a sample that was %d ms in the future",
    (aheadMs) => {
      const history = new LinkHistory();
      for (let i = -50; i < 0; i += 1) history.add(AT_MS + i * HISTORY_STEP_MS, of(500));
      history.add(AT_MS + aheadMs, of(90_000));
      for (let i = 0; i < 20; i += 1) history.add(AT_MS + i * HISTORY_STEP_MS, of(500));
      writeHistory(folder, history.all());
      for (const one of [history, new LinkHistory(readHistory(folder))]) {
        one.add(AT_MS + 20 * HISTORY_STEP_MS, of(500));
        // The wrong sample displaces at most one value.
        expect(known(one, AT_MS + 20 * HISTORY_STEP_MS)).toBeGreaterThanOrEqual(70);
        expect(one.baseline("a", "b")?.usualUs).toBeLessThan(600);
      }
    },
  );

  test("has its old samples again after a slow clock is corrected", () => {
    const history = new LinkHistory();
    for (let i = -50; i <= 0; i += 1) history.add(AT_MS + i * HISTORY_STEP_MS, of(500));
    history.add(AT_MS - 5 * DAY_MS, of(700));
    expect(known(history, AT_MS - 5 * DAY_MS)).toBe(1);
    expect(known(history, AT_MS)).toBeGreaterThanOrEqual(50);
  });

  test("reads a file of release 0.2", () => {
    const endStep = AT_MS / HISTORY_STEP_MS;
    const values = new Uint8Array(STEPS_PER_DAY * 4);
    values.set([80, 80, 0, 0], 0);
    values.set([90, 90, 0, 0], values.length - 4);
    const links = { "a b": Buffer.from(values).toString("base64") };
    writeFileSync(join(folder, "link-history.json"), JSON.stringify({ v: 1, endStep, links }), { mode: 0o600 });
    const band = new LinkHistory(readHistory(folder)).daySeries("a", "b", AT_MS);
    expect(band.map((moment) => moment !== undefined).flatMap((isThere, i) => (isThere ? [i] : []))).toEqual([
      0,
      STEPS_PER_DAY - 1,
    ]);
    expect(band[0]?.p50Us).toBeLessThan(band.at(-1)?.p50Us ?? 0);
  });
});

describe("probe results from the future", () => {
  const sent = (sentAtMs: number, sequence: number) => ({ outcome: "lost", sequence, sentAtMs }) as const;

  test("ProbeWindow drops them together with the probes before them", () => {
    const window = new ProbeWindow({ windowMs: 10_000, reflector: "stateless" });
    for (let i = 0; i < 5; i += 1) window.add(sent(NOW_MS + i, i));
    for (let i = 5; i < 9; i += 1) window.add(sent(NOW_MS + DAY_MS, i));
    for (let i = 9; i < 12; i += 1) window.add(sent(NOW_MS + 15_000, i));
    expect(window.summary(NOW_MS + 20_000).sent).toBe(3);
  });

  test("FaultLog drops faults that begin or end in the future", () => {
    const [before, ahead] = [NOW_MS - HOUR_MS, NOW_MS + DAY_MS];
    const past: LinkFault = { what: "loss", sinceMs: before, untilMs: before + 1 };
    const others: LinkFault[] = [
      { what: "loss", sinceMs: before, untilMs: ahead },
      { what: "loss", sinceMs: ahead, untilMs: ahead + 1 },
      { what: "slow", sinceMs: ahead },
    ];
    const faults = new FaultLog([["b", [past, ...others]]]);
    faults.updateFaults([{ peer: "b", probes: [], usualUs: undefined }], NOW_MS, true);
    expect(faults.faultsForLinkReport("b")).toEqual([past]);
  });

  test("Observations lists an observation only once its round has come", () => {
    const observations = new Observations([
      { peer: "b", slot: 100, scorePpm: 1 },
      { peer: "c", slot: 2_000, scorePpm: 1 },
    ]);
    const peersIn = (turn: number) =>
      (observations.choose("a", turn, []), observations.list(new Set())).map(({ peer }) => peer);
    expect([peersIn(101), peersIn(2_001)]).toEqual([["b"], ["c"]]);
  });
});

describe("bandwidth tests with a wrong clock", () => {
  const test_ = (endedAtMs: number): BandwidthTest => ({
    id: 1,
    peer: "node-2",
    endedAtMs,
    kbit: 1_000,
    isSteady: true,
    hasSent: false,
  });

  test("BandwidthTesting omits a test from the future until its time has come", () => {
    let nowMs = NOW_MS;
    const tests = [test_(NOW_MS - HOUR_MS), test_(NOW_MS + DAY_MS)];
    const testing = new BandwidthTesting({
      clock: { nowMs: () => nowMs },
      kept: { tests, turns: [], transfers: [] },
      random: Math.random,
    } as unknown as BandwidthTestingDeps);
    expect(testing.tests()).toEqual(tests.slice(0, 1));
    nowMs += DAY_MS;
    expect(testing.tests()).toEqual(tests);
  });

  test("TestSchedule runs a test at once if it is scheduled impossibly far ahead", () => {
    for (const [aheadMs, due] of [
      [3_650 * DAY_MS, "node-2"],
      [DAY_MS, undefined],
    ] as const) {
      const schedule = new TestSchedule(() => 0, [["node-2", { dueMs: NOW_MS + aheadMs }]]);
      expect(schedule.pickDuePeer(["node-2"], NOW_MS)).toBe(due);
    }
  });

  test("TestSchedule still pauses before retrying a test that failed in the future", () => {
    const schedule = new TestSchedule(() => 0, [["node-2", { dueMs: 0, triedSinceMs: NOW_MS + DAY_MS }]]);
    expect(schedule.scheduleRetry("node-2", ["node-2"], NOW_MS)).toBe(0);
    expect(schedule.pickDuePeer(["node-2"], NOW_MS + 10_000)).toBeUndefined();
  });
});

describe("traffic reports with a wrong clock", () => {
  test("count traffic in the right hour after one reading from the future, also after a restart", () => {
    const written = new Map<string, Signed<UsageStatement>>();
    const start = Math.floor(NOW_MS / HOUR_MS) * HOUR_MS;
    const ledger = (last: Signed<UsageStatement> | null) =>
      new TrafficLedger({
        signing: () => ({ node: "n1", datacenter: "dc1", epoch: 1, identity: identity(1) }),
        price: () => ({ priceMicroUsdPerGb: 10_000 }),
        periodMs: HOUR_MS,
        last,
        onLeftOut: (_, error) => {
          throw error;
        },
        partsOf: (periodStartMs) =>
          [...written.values()].filter(({ record }) => record.periodStartMs === periodStartMs).length,
        write: (one) => written.set(`${String(one.record.periodStartMs)}-${String(one.record.part)}`, one),
      });
    const of = { allocation: { id: "a-1", job: "web", namespace: "default", endpoints: [] } };
    const halfHour = (to: TrafficLedger, endMs: number) =>
      to.add([{ of, meteredMs: HOUR_MS / 2, bytesIn: 1, bytesOut: 0 }], endMs - HOUR_MS / 2, endMs);
    const first = ledger(null);
    halfHour(first, start + HOUR_MS / 2);
    halfHour(first, start + DAY_MS + 0.75 * HOUR_MS);
    halfHour(first, start + HOUR_MS);
    halfHour(first, start + DAY_MS + 1.6 * HOUR_MS); // The clock is ahead once more before the restart.
    const last = [...written.values()].sort((a, b) => a.record.periodStartMs - b.record.periodStartMs).at(-1) ?? null;
    const second = ledger(last);
    for (let i = 3; i <= 6; i += 1) halfHour(second, start + (i * HOUR_MS) / 2);
    const bytes = new Map<number, number>();
    for (const { record } of written.values()) {
      const hour = (record.periodStartMs - start) / HOUR_MS;
      bytes.set(hour, (bytes.get(hour) ?? 0) + record.rows.reduce((sum, { bytesIn }) => sum + bytesIn, 0));
    }
    expect([...bytes].sort(([a], [b]) => a - b)).toEqual([
      [0, 2],
      [1, 2],
      [2, 2],
      [24, 1],
      [25, 1],
    ]);
  });
});

describe("reservations with a wrong clock", () => {
  test("ignores a reservation from an hour ahead, but keeps it for readers with that clock", async () => {
    const kv = new KvStore();
    const at = (nowMs: number) => reservationsIn({ nodes: [], kv, clock: { nowMs: () => nowMs, monoMs: () => 0 } });
    const one = { node: "node-1", cpuMhz: 1, memoryMb: 1 };
    await (await at(NOW_MS + HOUR_MS).read(signal)).add({ job: "ahead", ...one });
    const reservations = await at(NOW_MS).read(signal);
    expect(reservations.all).toEqual([]);
    await reservations.add({ job: "now", ...one });
    expect((await at(NOW_MS).read(signal)).all.map(({ job }) => job)).toEqual(["now"]);
    expect((await at(NOW_MS + HOUR_MS).read(signal)).all.map(({ job }) => job)).toEqual(["ahead"]);
  });
});
