import { timelineOf } from "../../../../../src/beacon/diagnosis/history/report-timeline.js";
import type { LinkFault } from "../../../../../src/beacon/records/record.js";
import { linkReportAbout } from "../../../../harness/links.js";

const during = (sinceS: number, untilS?: number) => ({
  sinceMs: sinceS * 1_000,
  ...(untilS !== undefined && { untilMs: untilS * 1_000 }),
});
const PATH = { what: "lossy-paths", shareRatio: 0.25, lossRatio: 0.6 } as const;

describe("timelineOf", () => {
  test.each<[string, LinkFault[], number, number[]]>([
    ["no fault", [], 0.1, [10, 10, 10]],
    ["a loss", [{ what: "loss", lossRatio: 0.5, ...during(100, 200) }], 0, [0, 30, 0]],
    ["a bad path that has just begun", [{ ...PATH, ...during(280) }], 0.15, [0, 0, 3]],
    ["a bad path that was repaired", [{ ...PATH, ...during(50, 200) }], 0.01, [8, 15, 1]],
    ["a dead path", [{ what: "dead-paths", shareRatio: 0.5, ...during(100, 150) }], 0, [0, 25, 0]],
    [
      "a bad path that was first taken for a loss",
      [
        { ...PATH, ...during(100) },
        { what: "loss", lossRatio: 0.6, ...during(95, 130) },
      ],
      0.15,
      [0, 15, 15],
    ],
    [
      "a loss after a stall",
      [
        { what: "host-stalled", ...during(10, 30) },
        { what: "loss", lossRatio: 0.2, ...during(200) },
      ],
      0.2,
      [0, 0, 20],
    ],
  ])("places the loss of a report with %s", (_, faults, lossRatio, percents) => {
    const counts = { startMs: 0, endMs: 300_000, sent: 300, received: 270 };
    const { lossRatioIn } = timelineOf(linkReportAbout(2, { ...counts, faults, present: { lossRatio } }), {});
    const thirds = [0, 100_000, 200_000].map((sinceMs) => lossRatioIn({ sinceMs, untilMs: sinceMs + 100_000 }));
    expect(thirds).toEqual(percents.map((percent) => expect.closeTo(percent / 100, 5)));
  });

  test("takes a bad path from the other end, if only that has found it", () => {
    const counts = { startMs: 0, endMs: 300_000, sent: 300, present: { lossRatio: 0 } };
    const peerReport = linkReportAbout(1, { ...counts, faults: [{ ...PATH, ...during(150) }] });
    const lossWith = (faults: LinkFault[]) =>
      timelineOf(linkReportAbout(2, { ...counts, faults }), { peerReport }).lossRatioIn({
        sinceMs: 0,
        untilMs: 300_000,
      });
    expect(lossWith([])).toBeCloseTo(0.075, 5);
    expect(lossWith([{ ...PATH, shareRatio: 0.5, ...during(200) }])).toBeCloseTo(0.1, 5);
  });

  test("begins a young link's window at its first probe", () => {
    const report = linkReportAbout(2, { startMs: 0, endMs: 300_000, sent: 40, watchedSinceMs: 220_000 });
    for (const context of [{}, { probeIntervalMs: 2_000 }])
      expect(timelineOf(report, context).window).toEqual({ sinceMs: 220_000, untilMs: 300_000 });
  });
});
