import * as fc from "fast-check";
import { summarizeNode } from "../../../../src/beacon/quality/node-summary.js";
import { ProbeWindow } from "../../../../src/beacon/quality/window.js";
import { seededRandom } from "../../../harness/seeded-random.js";
import { percentile, summarizeProbes, type ProbeSample } from "../../../../src/beacon/quality/statistics.js";

const bounds = { startMs: 0, endMs: 60_000 };

/** Builds probes that are one second apart. A number is a round-trip time in µs, and null is a lost probe. */
function series(values: readonly (number | null)[]): ProbeSample[] {
  return values.map((rttUs, sequence) => {
    const head = { sequence, sentAtMs: sequence * 1000 };
    return rttUs === null
      ? { outcome: "lost", ...head }
      : { outcome: "received", rttUs, reflectorSequence: sequence, reordered: false, ...head };
  });
}

describe("summarizeProbes", () => {
  test("computes the expected statistics for a known series", () => {
    const summary = summarizeProbes(series([100, 200, null, null, 150, null, 150, 400]), bounds);
    expect(summary).toEqual({
      ...bounds,
      sent: 8,
      received: 5,
      lost: 3,
      discarded: 0,
      late: 0,
      duplicates: 0,
      reordered: 0,
      lossRatio: 0.375,
      bursts: { count: 2, longest: 2, open: 0, meanLength: 1.5 },
      rtt: { minUs: 100, p50Us: 150, p95Us: 400, p99Us: 400 },
      // |D| = 100, 50, 0, 250: J = 6.25, 8.984375, 8.4228515625, then + (250 − J) / 16.
      jitterUs: 8.4228515625 + (250 - 8.4228515625) / 16,
      pdv: { p95Us: 300, p99Us: 300 },
    });
  });

  test("gives a loss ratio of 1 and no round-trip time if no probe got a reply", () => {
    const summary = summarizeProbes(series([null, null]), bounds);
    expect(summary.lossRatio).toBe(1);
    expect(summary.bursts).toEqual({ count: 1, longest: 2, open: 2, meanLength: 2 });
    expect([summary.rtt, summary.jitterUs, summary.pdv]).toEqual([undefined, undefined, undefined]);
  });

  test("gives neither loss ratio nor round-trip time if nothing was sent", () => {
    const summary = summarizeProbes([], bounds);
    expect(summary).toEqual({
      ...bounds,
      sent: 0,
      received: 0,
      lost: 0,
      discarded: 0,
      late: 0,
      duplicates: 0,
      reordered: 0,
      bursts: { count: 0, longest: 0, open: 0 },
    });
  });

  test("gives a round-trip time but no jitter for a single reply", () => {
    const summary = summarizeProbes(series([250]), bounds);
    expect(summary.rtt?.p50Us).toBe(250);
    expect(summary.jitterUs).toBeUndefined();
  });

  test("counts a discarded reply as received without a time, and late and duplicate replies separately", () => {
    const notes: ProbeSample[] = [
      { outcome: "discarded", sequence: 9, sentAtMs: 9000, reordered: false, reflectorSequence: 9 },
      { outcome: "duplicate", sequence: 0, sentAtMs: 0, reordered: true, reflectorSequence: 10 },
      { outcome: "late", sequence: 1, sentAtMs: 1000, reordered: true, reflectorSequence: 1 },
    ];
    const summary = summarizeProbes([...series([100, null]), ...notes], { ...bounds, reflector: "stateless" });
    expect(summary).toMatchObject({
      sent: 3,
      received: 2,
      lost: 1,
      discarded: 1,
      late: 1,
      duplicates: 1,
      reordered: 2,
      lossRatio: 1 / 3,
    });
    expect(summary.rtt).toEqual({ minUs: 100, p50Us: 100, p95Us: 100, p99Us: 100 });
  });

  test("uses nearest-rank percentiles", () => {
    const sorted = [15, 20, 35, 40, 50];
    expect([0, 0.05, 0.3, 0.4, 0.5, 1].map((share) => percentile(sorted, share))).toEqual([15, 15, 20, 20, 35, 50]);
    expect(() => percentile([], 0.5)).toThrow(RangeError);
  });

  const outcomes = fc.array(fc.option(fc.double({ min: 1, max: 1e6, noNaN: true })), { maxLength: 200 });

  test("keeps counts, percentiles and PDV consistent for any pattern of losses", async () => {
    await fc.assert(
      fc.property(outcomes, (values) => {
        const { rtt, pdv, bursts, ...summary } = summarizeProbes(series(values), bounds);
        const answers = values.filter((value) => value !== null);
        expect(summary.sent).toBe(summary.received + summary.lost);
        expect(bursts.count * (bursts.meanLength ?? 0)).toBeCloseTo(summary.lost);
        expect(rtt === undefined).toBe(answers.length === 0);
        if (rtt === undefined) return;
        expect(rtt.minUs).toBe(Math.min(...answers));
        expect(answers).toEqual(expect.arrayContaining([rtt.p50Us, rtt.p95Us, rtt.p99Us]));
        expect([rtt.minUs, rtt.p50Us, rtt.p95Us, rtt.p99Us]).toEqual(
          [rtt.minUs, rtt.p50Us, rtt.p95Us, rtt.p99Us].sort((a, b) => a - b),
        );
        expect(pdv).toEqual({ p95Us: rtt.p95Us - rtt.minUs, p99Us: rtt.p99Us - rtt.minUs });
        expect(summary.jitterUs ?? 0).toBeLessThanOrEqual(Math.max(...answers) - rtt.minUs);
      }),
    );
  });

  test("gives the same round-trip statistics with lost probes in between", async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 1e6 }), { minLength: 1 }), (values) => {
        const whole = summarizeProbes(series(values), bounds);
        const holed = summarizeProbes(series(values.flatMap((value) => [value, null])), bounds);
        expect([holed.rtt, holed.jitterUs, holed.pdv]).toEqual([whole.rtt, whole.jitterUs, whole.pdv]);
      }),
    );
  });
});

describe("ProbeWindow", () => {
  test("drops samples by age and keeps the jitter of the whole series", async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 1e6 }), { minLength: 20, maxLength: 80 }), (values) => {
        const window = new ProbeWindow({ windowMs: 10_000, reflector: "stateless" });
        const samples = series(values);
        const nowMs = (values.length - 1) * 1000;
        samples.forEach((sample, index) => {
          window.add(sample);
          if (index % 7 === 0) window.summary(sample.sentAtMs);
        });
        const summary = window.summary(nowMs);
        expect(summary.sent).toBe(11);
        expect(summary.rtt?.minUs).toBe(Math.min(...values.slice(-11)));
        expect(summary.jitterUs).toBeCloseTo(summarizeProbes(samples, bounds).jitterUs ?? NaN, 6);
        expect(window.summary(nowMs + 60_000)).toMatchObject({ sent: 0, received: 0 });
        expect(window.summary(nowMs + 60_000).jitterUs).toBeUndefined();
      }),
    );
  });

  test.each([true, false])(
    "keeps exact and inexact times out of one jitter, if the exact ones come last: %s",
    (last) => {
      const window = new ProbeWindow({ windowMs: 10_000, reflector: "stateless" });
      const samples = series(Array.from({ length: 40 }, (_, at) => (at < 20 ? 900 + 400 * (at % 2) : 11)));
      for (const sample of samples) {
        const isExact = sample.sequence >= 20 === last;
        window.add({ ...sample, ...(isExact && { isExact }) });
        if (sample.sequence <= 20) continue;
        const summary = window.summary(sample.sentAtMs);
        expect(summary).toMatchObject({ received: 11, jitterUs: 0, rtt: { p99Us: 11 } });
        expect(summary.isExact === true).toBe(last);
      }
    },
  );

  test("holds at most 8,192 samples", () => {
    const window = new ProbeWindow({ windowMs: 1e9, reflector: "stateless" });
    for (const sample of series(Array.from({ length: 9_000 }, () => 5))) window.add(sample);
    expect(window.summary(9_000_000).sent).toBe(8_192);
  });
});

describe("summarizeNode", () => {
  test("gives the median latency and the loss that two peers show, and nothing if most peers are unresponsive", () => {
    const link = (values: (number | null)[]): ReturnType<typeof summarizeProbes> =>
      summarizeProbes(series(values), bounds);
    const [near, middle, far, dead] = [
      link([100, 100]),
      link([300, 300]),
      link([900, null, 900]),
      link([null, null, null]),
    ];
    expect(summarizeNode([near, middle, far])).toMatchObject({ latencyUs: 300, jitterUs: 0, lossRatio: 0 });
    expect(summarizeNode([near, far, far])).toMatchObject({ lossRatio: 2 / 8 });
    expect(summarizeNode([far])).toMatchObject({ lossRatio: 1 / 3 });
    expect(summarizeNode([near, middle, dead, dead])).toMatchObject({
      peersProbed: 4,
      peersAnswering: 2,
      latencyUs: 100,
      lossRatio: 0,
    });
    expect(summarizeNode([near, dead, dead])).toEqual({ peersProbed: 3, peersAnswering: 1 });
    expect(summarizeNode([dead, dead])).toEqual({ peersProbed: 2, peersAnswering: 0, lossRatio: 1 });
    expect(summarizeNode([link([]), link([])])).toEqual({ peersProbed: 0, peersAnswering: 0 });
  });

  test.each([
    [4, 1, 0.05],
    [4, 1, 0.5],
    [4, 2, 0.3],
    [8, 3, 0.2],
  ])("reports no node loss if, of %i paths, %i lose a share of %d", (paths, bad, share) => {
    const random = seededRandom(1);
    const ratios = Array.from(
      { length: 200 },
      () =>
        summarizeNode(
          Array.from({ length: paths }, (_, path) =>
            summarizeProbes(
              series(Array.from({ length: 30 }, () => (path < bad && random() < share ? null : 100))),
              bounds,
            ),
          ),
        ).lossRatio ?? NaN,
    );
    expect(ratios.filter((ratio) => ratio > 0.005).length).toBeLessThanOrEqual(bad === 1 ? 0 : 20);
  });

  test.each([0.02, 0.1, 0.3, 0.5])(
    "measures a loss of %d on the node's own network even beside a dead peer",
    (share) => {
      const random = seededRandom(1);
      const dead = series(Array<null>(30).fill(null));
      const ratios = Array.from({ length: 200 }, () => {
        const peers = Array.from({ length: 7 }, () =>
          series(Array.from({ length: 30 }, () => (random() < share ? null : 100))),
        );
        return summarizeNode([...peers, dead].map((samples) => summarizeProbes(samples, bounds))).lossRatio;
      }).filter((ratio) => ratio !== undefined);
      expect(ratios.length).toBeGreaterThan(190);
      const mean = ratios.reduce((sum, ratio) => sum + ratio, 0) / ratios.length;
      expect(Math.abs(mean - share)).toBeLessThan(share * 0.15);
    },
  );
});
