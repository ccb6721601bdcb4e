import {
  type ChartStep,
  faultPeriodText,
  heightOn,
  latencyScaleOf,
  lossScaleOf,
  nextStopMs,
  stepText,
  summaryText,
  ticksOf,
} from "../../../../src/page/charts/steps.js";

const at = (seconds: number): number => Date.UTC(2027, 0, 9, 14) + seconds * 1_000;
const span = (fromS: number, toS: number) => ({ sinceMs: at(fromS), untilMs: at(toS) });
const step = (fromS: number, more: Partial<ChartStep> = {}): ChartStep => ({
  ...span(fromS, fromS + 30),
  latencyUs: 490,
  lossRatio: 0,
  ...more,
});

describe("latencyScaleOf", () => {
  test.each([
    { timesUs: [3, 4], bottom: 0, top: 5 },
    { timesUs: [18, 22], bottom: 0, top: 30 },
    { timesUs: [490, 5_200], bottom: 0, top: 10_000 },
    { timesUs: [18, 41_000], bottom: 1, top: 50_000 },
  ])("reaches from $bottom to $top µs for $timesUs, so that each value is visible", ({ timesUs, bottom, top }) => {
    const scale = latencyScaleOf(timesUs.map((latencyUs) => step(0, { latencyUs })));
    expect(scale).toEqual({ bottom, top });
    for (const us of timesUs) expect(heightOn(scale!, us)).toBeGreaterThan(0.04);
  });

  test("has no scale without a reply", () => {
    expect(latencyScaleOf([step(0, { latencyUs: undefined, lossRatio: 1 })])).toBeUndefined();
  });
});

describe("lossScaleOf", () => {
  test.each([
    [0, 0.01],
    [0.21, 0.3],
    [0.3, 0.3],
    [1, 1],
  ])("fits a loss of %d below %d", (lossRatio, top) => {
    expect(lossScaleOf([step(0, { lossRatio })])).toEqual({ bottom: 0, top });
  });
});

describe("ticksOf", () => {
  test.each([
    [span(7, 70), ["14:00:15", "14:00:30", "14:00:45", "14:01:00"]],
    [span(100, 3_700), ["14:15", "14:30", "14:45", "15:00"]],
    [span(0, 86_400), ["18:00", "00:00", "06:00", "12:00"]],
    [span(0, 3 * 86_400), ["01-10", "01-11", "01-12"]],
  ])("labels round times in %j", (range, labels) => {
    expect(ticksOf(range).map(({ label }) => label)).toEqual(labels);
  });
});

describe("nextStopMs", () => {
  test("visits each step and each gap once, and stops at the ends", () => {
    const stops: number[] = [];
    for (let press = 0; press < 5; press += 1)
      stops.push(nextStopMs(span(10, 600), [step(0), step(30), step(570)], stops.at(-1), -1));
    expect(stops).toEqual([585, 315, 45, 20, 20].map(at));
  });
});

describe("stepText", () => {
  test.each<[Partial<ChartStep>, string]>([
    [{ highLatencyUs: 610, lossRatio: 4 / 30, sent: 30 }, "14:05:00, 30 s: 0.49 ms (p95 0.61 ms), 13 % loss (4 of 30)"],
    [{ latencyUs: undefined, lossRatio: 1 }, "14:05:00, 30 s: no reply, 100 % loss"],
    [{ latencyUs: 9, untilMs: at(600), isApproximate: true }, "about 14:05:00, 5 min: 0.009 ms, 0 % loss"],
  ])("describes %j", (more, text) => {
    expect(stepText(step(300, more), "p95", at(900))).toBe(text);
  });

  test("has the date of an earlier day", () => {
    expect(stepText(step(300), "p95", at(80_000))).toMatch(/^2027-01-09 14:05:00, /);
  });
});

describe("summaryText", () => {
  test("claims nothing about a time without data", () => {
    expect(summaryText([], span(0, 600))).toBe("No data in this period.");
    expect(summaryText([step(570)], span(0, 600))).toBe("Median 0.49 ms, no loss in the 30 s with data.");
    expect(summaryText([step(0), step(30, { latencyUs: 5_000, lossRatio: 0.2 })], span(0, 60))).toBe(
      "Median 0.49 ms to 5.00 ms, up to 20 % loss.",
    );
  });

  test("names a peak that no median shows", () => {
    const steps = [step(0, { highLatencyUs: 900 }), step(30, { highLatencyUs: 36_000 })];
    expect(summaryText(steps.slice(0, 1), span(0, 30))).toBe("Median 0.49 ms, no loss.");
    expect(summaryText(steps, span(0, 60))).toBe("Median 0.49 ms with peaks of 36.00 ms, no loss.");
  });
});

describe("faultPeriodText", () => {
  test("says that the drawn probes can miss a fault that scans have found", () => {
    expect(faultPeriodText({ level: "bad", ...span(0, 60), isScanned: true }, at(600))).toBe(
      "bad 14:00:00 to 14:01:00, which these probes can miss",
    );
  });
});
