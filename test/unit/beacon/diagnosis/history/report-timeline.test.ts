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
    const { lossRatioIn } = timelineOf(linkReportAbout(2, { ...counts, faults, present: { lossRatio } }), undefined);
    const thirds = [0, 100_000, 200_000].map((sinceMs) => lossRatioIn({ sinceMs, untilMs: sinceMs + 100_000 }));
    expect(thirds).toEqual(percents.map((percent) => expect.closeTo(percent / 100, 5)));
  });
});
