/** Tests the day of link history, in memory and on disk. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { measuredLinks } from "../../../../../src/beacon/quality/links.js";
import type { LinkFault } from "../../../../../src/beacon/records/record.js";
import { readHistory, writeHistory } from "../../../../../src/sidecar/probe/links/history-file.js";
import {
  recordHistory,
  LinkHistory,
  type LinkStepStats,
  HISTORY_STEP_MS,
  STEPS_PER_DAY,
} from "../../../../../src/sidecar/probe/links/link-history.js";
import { linkReportAbout, linkedView } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const AT_MS = Math.floor(NOW_MS / HISTORY_STEP_MS) * HISTORY_STEP_MS;
const good: LinkStepStats = { p50Us: 400, p95Us: 900, toLossRatio: 0, fromLossRatio: 0 };
const near = (value: number) => expect.closeTo(value, -Math.log10(value * 0.1)) as number;

describe("LinkHistory", () => {
  test("keeps exact times of a few microseconds through a restart, with a baseline of their own", () => {
    const before = new LinkHistory();
    const exact: LinkStepStats = { ...good, p50Us: 4, p95Us: 9, isExact: true };
    const add = (step: number, stats: LinkStepStats) => before.add(AT_MS + step * HISTORY_STEP_MS, [["a", "b", stats]]);
    for (const step of [0, 1, 2, 3]) add(step, good);
    for (const step of [3, 4]) add(step, exact);
    expect(before.baseline("a", "b", true)).toEqual(before.baseline("a", "b", false));
    add(5, exact);
    const directory = tempDir("ibrl-history-");
    writeHistory(directory, before.all());
    const history = new LinkHistory(readHistory(directory));
    const series = history.daySeries("b", "a", AT_MS + 5 * HISTORY_STEP_MS).slice(-4);
    expect(series.map((step) => step?.p50Us)).toEqual([near(400), near(4), near(4), near(4)]);
    expect(history.baseline("a", "b", true)).toMatchObject({ usualUs: near(4), isExact: true });
    expect(history.baseline("a", "b", false)?.usualUs).toEqual(near(400));
  });

  test("stores latency and loss approximately, and returns them for both directions", () => {
    const history = new LinkHistory();
    history.add(AT_MS, [["node-1", "node-2", { p50Us: 12_000, p95Us: 45_000, toLossRatio: 0.12, fromLossRatio: 0 }]]);
    expect(history.daySeries("node-1", "node-2", AT_MS).at(-1)).toEqual({
      p50Us: near(12_000),
      p95Us: near(45_000),
      toLossRatio: expect.closeTo(0.12, 2) as number,
      fromLossRatio: 0,
    });
    expect(history.daySeries("node-2", "node-1", AT_MS).at(-1)).toMatchObject({
      toLossRatio: 0,
      fromLossRatio: expect.closeTo(0.12, 2) as number,
    });
  });

  test("distinguishes a step without replies from a step without a measurement", () => {
    const history = new LinkHistory();
    history.add(AT_MS, [["a", "b", good]]);
    history.add(AT_MS + 2 * HISTORY_STEP_MS, [["a", "b", { toLossRatio: 1, fromLossRatio: 1 }]]);
    const band = history.daySeries("a", "b", AT_MS + 2 * HISTORY_STEP_MS);
    expect(band).toHaveLength(STEPS_PER_DAY);
    expect(band.slice(-3)).toEqual([
      expect.objectContaining({ toLossRatio: 0 }),
      undefined,
      { toLossRatio: 1, fromLossRatio: 1 },
    ]);
  });

  test("drops a value after a day, and then the empty link", () => {
    const history = new LinkHistory();
    history.add(AT_MS, [["a", "b", good]]);
    expect(history.daySeries("a", "b", AT_MS + (STEPS_PER_DAY - 1) * HISTORY_STEP_MS)[0]).toBeDefined();
    expect(
      history.daySeries("a", "b", AT_MS + STEPS_PER_DAY * HISTORY_STEP_MS).every((moment) => moment === undefined),
    ).toBe(true);
    history.add(AT_MS + STEPS_PER_DAY * HISTORY_STEP_MS, []);
    expect(history.all().links.size).toBe(0);
  });

  test("returns the median as the baseline once it has three values", () => {
    const history = new LinkHistory();
    [400, 90_000, 420].forEach((p50Us, i) => {
      expect(history.baseline("a", "b")?.usualUs).toBeUndefined();
      history.add(AT_MS + i * HISTORY_STEP_MS, [["a", "b", { ...good, p50Us }]]);
    });
    expect(history.baseline("b", "a")?.usualUs).toEqual(near(420));
  });

  test("does not follow a delay that grows for six hours, but learns a lower round-trip time", () => {
    const baselineAfter = (p50UsOf: (step: number) => number) => {
      const history = new LinkHistory();
      for (let i = 0; i < 72; i += 1)
        history.add(AT_MS + i * HISTORY_STEP_MS, [["a", "b", { ...good, p50Us: p50UsOf(i), p95Us: 2 * p50UsOf(i) }]]);
      return history.baseline("a", "b");
    };
    expect(baselineAfter((step) => 80_000 + 500 * step)).toEqual({
      usualUs: near(80_500),
      spreadUs: near(80_500),
      measuredSinceMs: (Math.floor(AT_MS / HISTORY_STEP_MS) + 1) * HISTORY_STEP_MS,
    });
    expect(baselineAfter((step) => (step < 10 ? 9_000 : 400))?.usualUs).toEqual(near(400));
  });

  test("keeps at most 8,000 links", () => {
    const history = new LinkHistory();
    history.add(
      AT_MS,
      Array.from({ length: 9_000 }, (_, i) => ["a", `b${String(i)}`, good] as const),
    );
    expect(history.all().links.size).toBe(8_000);
  });

  test("drops the links that ended first if it is full, also after a restart", () => {
    const linksOf = (node: string, length: number) =>
      Array.from({ length }, (_, i) => [node, `peer-${String(i)}`, good] as const);
    const before = new LinkHistory();
    before.add(AT_MS, [...linksOf("lasting", 500), ...linksOf("first", 4_000)]);
    before.add(AT_MS + HISTORY_STEP_MS, [...linksOf("lasting", 500), ...linksOf("second", 3_500)]);
    const stateDir = tempDir("history-");
    writeHistory(stateDir, before.all());
    const history = new LinkHistory(readHistory(stateDir));
    const atMs = AT_MS + 2 * HISTORY_STEP_MS;
    history.add(atMs, [...linksOf("third", 4_000), ...linksOf("lasting", 500)]);
    const stepsOf = (node: string) => history.daySeries(node, "peer-0", atMs).filter(Boolean).length;
    expect(["lasting", "first", "second", "third"].map(stepsOf)).toEqual([3, 0, 1, 1]);
    expect(history.all().links.size).toBe(8_000);
  });

  test("returns an empty day for a link that it does not know", () => {
    const history = new LinkHistory();
    history.add(AT_MS, [["a", "b", good]]);
    expect(history.daySeries("a", "c", AT_MS)).toEqual(Array(STEPS_PER_DAY).fill(undefined));
  });
});

describe("recordHistory", () => {
  test("saves the node's own links and the cluster's every five minutes, so that a restart can continue", async () => {
    const folder = tempDir("history-");
    const time = new VirtualTime(AT_MS);
    const stop = new AbortController();
    const errors: unknown[] = [];
    const nodes = async () => [
      linkedView(1, [linkReportAbout(2, { startMs: time.nowMs() - HISTORY_STEP_MS, endMs: time.nowMs() })], {
        issuedAtMs: time.nowMs(),
      }),
      linkedView(2, [], { issuedAtMs: time.nowMs() }),
    ];
    const running = recordHistory(
      {
        history: new LinkHistory(readHistory(folder)),
        clock: time,
        own: () => ({ node: "node-3", reports: [linkReportAbout(1)] }),
        nodes,
        keep: (all) => writeHistory(folder, all),
        onKept: (error) => errors.push(error),
      },
      stop.signal,
    );
    await time.pass(3 * HISTORY_STEP_MS);
    const again = new LinkHistory(readHistory(folder));
    for (const [a, b] of [
      ["node-1", "node-2"],
      ["node-3", "node-1"],
    ] as const) {
      expect(again.daySeries(a, b, time.nowMs()).filter((moment) => moment !== undefined)).toHaveLength(3);
    }
    expect(errors).toStrictEqual([undefined, undefined, undefined]);
    stop.abort();
    await time.pass(HISTORY_STEP_MS);
    await running;
  });

  test("records the node's own links while the cluster cannot be read", async () => {
    const time = new VirtualTime(AT_MS);
    const stop = new AbortController();
    const history = new LinkHistory();
    const running = recordHistory(
      {
        history,
        clock: time,
        own: () => ({ node: "node-3", reports: [linkReportAbout(1)] }),
        nodes: () => Promise.reject(new Error("Consul has no leader")),
        keep: () => {},
        onKept: () => {},
      },
      stop.signal,
    );
    await time.pass(HISTORY_STEP_MS);
    expect(history.daySeries("node-3", "node-1", AT_MS).at(-1)).toMatchObject({ p50Us: near(10_000) });
    stop.abort();
    await time.pass(HISTORY_STEP_MS);
    await running;
  });
});

describe("readHistory", () => {
  test("returns an empty history for a malformed file", () => {
    const folder = tempDir("history-");
    for (const content of ["", "[]", '{"v":1,"endStep":"x"}', '{"v":1,"endStep":1,"links":{"a b":"AA=="}}']) {
      writeFileSync(join(folder, "link-history.json"), content, { mode: 0o600 });
      expect(new LinkHistory(readHistory(folder)).all().links.size).toBe(0);
    }
  });
});

describe("LinkHistory with the reports of other nodes", () => {
  /** Returns the chart's steps, after the report of node-1 was read at `readS`. It has lost 75 % of its probes. */
  function stepsOf(
    { startS = -300, endS = 0, readS = 0, self = "node-9", faults = [] as LinkFault[] },
    history = new LinkHistory(),
  ) {
    const [startMs, endMs, nowMs] = [startS, endS, readS].map((s) => AT_MS + s * 1_000) as [number, number, number];
    const report = linkReportAbout(2, { startMs, endMs, sent: 200, received: 50, faults });
    const views = [linkedView(1, [report], { issuedAtMs: endMs }), linkedView(2, [], { issuedAtMs: endMs })];
    history.addReports(measuredLinks(views, nowMs), self, nowMs);
    return history.measuredSteps("node-1", "node-2", self, nowMs);
  }

  test("puts a report into the step that has most of its time, and marks that time as approximate", () => {
    expect(stepsOf({ startS: -100, endS: 200, readS: 250 })).toMatchObject([
      { sinceMs: AT_MS, untilMs: AT_MS + 250_000, lossRatio: near(0.75), isApproximate: true },
    ]);
    const history = new LinkHistory();
    history.add(AT_MS - 1_000, []);
    expect(stepsOf({ startS: -280, endS: 20, readS: 200 }, history)).toMatchObject([{ untilMs: AT_MS }]);
  });

  test("leaves the loss of a fault that ended before the step out of it", () => {
    const faults: LinkFault[] = [{ what: "loss", sinceMs: AT_MS - 400_000, untilMs: AT_MS - 5_000, lossRatio: 0.9 }];
    expect(stepsOf({ startS: -100, endS: 200, readS: 250, faults })).toMatchObject([{ sinceMs: AT_MS, lossRatio: 0 }]);
  });

  test.each([
    ["from before the history began", { startS: -280, endS: 20, readS: 30 }],
    ["of a link that is only a minute old", { startS: 200, endS: 260, readS: 270 }],
    ["on a link that this node probes itself", { startS: -100, endS: 200, readS: 250, self: "node-1" }],
  ])("leaves out a report %s", (_, report) => {
    expect(stepsOf(report)).toEqual([]);
  });
});

describe("LinkHistory.measuredSteps", () => {
  test("has the recent steps in place of the day's steps that they touch", () => {
    const history = new LinkHistory();
    for (const step of [-1, 0]) history.add(AT_MS + step * HISTORY_STEP_MS, [["a", "b", good]]);
    history.recent.update([["b", [{ outcome: "lost", sequence: 0, sentAtMs: AT_MS + 100_000 }]]], AT_MS + 110_000);
    expect(history.measuredSteps("b", "a", "a", AT_MS + 110_000)).toEqual([
      {
        sinceMs: AT_MS - HISTORY_STEP_MS,
        untilMs: AT_MS,
        latencyUs: near(400),
        highLatencyUs: near(900),
        lossRatio: 0,
      },
      { sinceMs: AT_MS + 100_000, untilMs: AT_MS + 101_000, lossRatio: 1, sent: 1 },
    ]);
  });
});
