import * as fc from "fast-check";
import { DAY_MS, HOUR_MS } from "../../../../src/base/text/time-text.js";
import {
  dayDocument,
  dayKey,
  emptyDay,
  inHours,
  MAX_DAY_BYTES,
  stepsOf,
  verifyDay,
  withStep,
} from "../../../../src/features/zone-history/day.js";
import { measuredPeriodsOf, STEP_MS } from "../../../../src/features/zone-history/step.js";
import { pairOf, signerOf, stepOf } from "../../../harness/zone-history.js";

const DAY = Date.UTC(2026, 10, 1);

describe("withStep", () => {
  test("keeps every figure to three digits", async () => {
    const figure = (min: number, max: number) => fc.double({ min, max, noNaN: true });
    await fc.assert(
      fc.property(figure(1, 10_000_000), figure(0.000_1, 1), fc.integer({ min: 1, max: 8_000 }), (us, ratio, links) => {
        const figures = { links, latencyUs: { median: us, worst: us }, lossRatio: { median: 0, worst: ratio } };
        const day = withStep(emptyDay(DAY), stepOf(DAY, [pairOf("a", "b", figures)]), ["b", "a"]);
        const pair = stepsOf(day)[0]?.pairs[0];
        expect(pair).toMatchObject({ zone: "a", peerZone: "b", links, lossRatio: { median: 0 } });
        expect((pair?.latencyUs?.median ?? 0) / us).toBeCloseTo(1, 2.9);
        expect((pair?.lossRatio?.worst ?? 0) / ratio).toBeCloseTo(1, 2.9);
      }),
      { seed: 1 },
    );
  });

  test("adds a zone during the day, and keeps unknown and inexact times as they are", () => {
    const first = stepOf(DAY, [pairOf(undefined, undefined, { isExact: false })]);
    const lost = { latencyUs: undefined, lossRatio: { median: 1, worst: 1 } };
    const second = stepOf(DAY + STEP_MS, [pairOf("a", "a"), pairOf("a", undefined, lost)]);
    const day = withStep(withStep(emptyDay(DAY), first, [undefined]), second, ["a", undefined]);
    expect(stepsOf(day)).toEqual([first, second]);
  });

  test("stays within the size limits with the longest names", () => {
    const zones = Array.from({ length: 14 }, (_, i) => String(i).padEnd(i === 0 ? 1_024 : 512, "z"));
    let day = emptyDay(DAY);
    for (let ms = DAY; ms < DAY + DAY_MS; ms += STEP_MS) day = withStep(day, stepOf(ms, []), zones);
    const [inSteps = 0, joined = 0] = [day, inHours(day)].map((one) => dayDocument(one, signerOf(1)).length);
    expect(inSteps).toBeLessThan(MAX_DAY_BYTES);
    expect(3 * inSteps + 28 * joined).toBeLessThan(2_000_000);
  });
});

test("stepsOf: reads the figures as proto/ibrl.proto lays them out", () => {
  const pairs = Buffer.from("000438004500000030000000000000000000000080013400340000000000", "hex");
  const day = { ...emptyDay(DAY), zones: ["a", ""], steps: [{ index: 169, measuredParts: 0xfff, pairs }] };
  expect(stepsOf(day)).toEqual([
    stepOf(DAY + 169 * STEP_MS, [
      pairOf("a", "a", { latencyUs: { median: 500, worst: 5_000 }, lossRatio: { median: 0, worst: 0.125 } }),
      pairOf(undefined, undefined, { links: 1, isExact: false, latencyUs: { median: 250, worst: 250 } }),
    ]),
  ]);
});

test("inHours: keeps a short outage, and the minutes without data", () => {
  const steps = [0, 1, 2, 11].map((i) => {
    const lossRatio = i === 1 ? { median: 0.5, worst: 1 } : { median: 0, worst: 0 };
    return stepOf(DAY + HOUR_MS + i * STEP_MS, [pairOf("a", "b", { lossRatio })]);
  });
  const hours = stepsOf(inHours(steps.reduce((day, step) => withStep(day, step, ["a", "b"]), emptyDay(DAY))));
  expect(hours.flatMap(({ pairs }) => pairs)).toEqual([pairOf("a", "b", { lossRatio: { median: 0.125, worst: 1 } })]);
  const minutesOf = (ms: number): number => (ms - DAY) / 60_000;
  expect(hours.flatMap(measuredPeriodsOf).map(({ sinceMs, untilMs }) => [sinceMs, untilMs].map(minutesOf))).toEqual([
    [60, 75],
    [115, 120],
  ]);
});

describe("verifyDay", () => {
  const document = dayDocument(withStep(emptyDay(DAY), stepOf(DAY, [pairOf("a", "b")]), ["a", "b"]), signerOf(1));
  const { sealed, ...readable } = JSON.parse(document) as { sealed: string };
  const edited = Buffer.from(sealed, "base64");
  edited.writeUInt8(edited.readUInt8(edited.length - 82) ^ 1, edited.length - 82);

  test("accepts a signed day under its key", () =>
    expect(verifyDay(dayKey("dc1", DAY), Buffer.from(document))).toMatchObject({ node: "node-1", zones: ["a", "b"] }));

  test.each([
    ["an edited figure", dayKey("dc1", DAY), JSON.stringify({ ...readable, sealed: edited.toString("base64") })],
    ["an edited readable copy", dayKey("dc1", DAY), document.replace("node-1", "node-2")],
    ["a copy under another date", dayKey("dc1", DAY + DAY_MS), document],
    ["a copy in another datacenter", dayKey("dc2", DAY), document],
  ])("rejects %s", (_, key, value) => expect(verifyDay(key, Buffer.from(value))).toBeUndefined());
});
