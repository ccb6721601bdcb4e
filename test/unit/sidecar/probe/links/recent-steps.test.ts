import type { CountedProbe } from "../../../../../src/beacon/diagnosis/detect/probes.js";
import { RECENT_STEP_MS, RecentSteps } from "../../../../../src/sidecar/probe/links/recent-steps.js";

const START_MS = Date.UTC(2027, 0, 9, 14);

/** Probes once a second, and passes the newest `kept` probes every five seconds. An undefined time is a lost probe. */
function probe(
  steps: RecentSteps,
  [fromS, toS]: [number, number],
  rttUsAt: (s: number) => number | undefined,
  kept = 300,
) {
  const probes: CountedProbe[] = [];
  for (let s = fromS; s < toS; s += 1) {
    const [rttUs, base] = [rttUsAt(s), { sequence: s, sentAtMs: START_MS + s * 1_000 + 400 }];
    const reply = { outcome: "received", reflectorSequence: s, reordered: false } as const;
    probes.push(rttUs === undefined ? { ...base, outcome: "lost" } : { ...base, ...reply, rttUs });
    if (s % 5 === 4) steps.update([["peer", probes.slice(-kept)]], START_MS + (s + 1) * 1_000);
  }
  return steps.of("peer");
}

describe("RecentSteps", () => {
  test.each([5, 10])("gives three minutes in which one probe in %i is lost their true size and length", (every) => {
    const steps = probe(new RecentSteps(), [0, 600], (s) => (s >= 240 && s < 420 && s % every === 0 ? undefined : 20));
    const lossy = steps.filter(({ lossRatio }) => lossRatio > 0);
    expect([lossy[0]?.sinceMs, lossy.at(-1)?.untilMs]).toEqual([START_MS + 240_000, START_MS + 420_000]);
    expect(lossy.map(({ lossRatio, sent, latencyUs }) => [lossRatio, sent, latencyUs])).toEqual(
      Array(6).fill([1 / every, 30, 20]),
    );
  });

  test("gives a delay of 150 s five steps, and a dead link no latency", () => {
    const steps = probe(new RecentSteps(), [0, 240], (s) =>
      s < 30 ? 490 : s < 180 ? 5_000 : s < 210 ? 490 : undefined,
    );
    expect(steps.map(({ latencyUs }) => latencyUs)).toEqual([490, ...Array<number>(5).fill(5_000), 490, undefined]);
    expect(steps.at(-1)).toMatchObject({ lossRatio: 1, sent: 30 });
  });

  test("covers no time before the first probe, after the last one, or in a pause", () => {
    const steps = new RecentSteps();
    probe(steps, [20, 40], () => 20);
    const spans = probe(steps, [130, 145], () => 20).map(({ sinceMs, untilMs }) => [sinceMs, untilMs]);
    expect(spans.flat().map((ms) => (ms - START_MS) / 1_000)).toEqual([20, 30, 30, 40, 130, 145]);
  });

  test("keeps a step whose first probes have left the list", () => {
    expect(probe(new RecentSteps(), [0, 120], () => 20, 40).map(({ sent }) => sent)).toEqual([30, 30, 30, 30]);
  });

  test("keeps two hours, and nothing of a time to which the clock was set ahead", () => {
    const steps = new RecentSteps();
    const kept = probe(steps, [0, 9_000], () => 20, 90);
    expect([kept.length, kept[0]?.sinceMs]).toEqual([7_200_000 / RECENT_STEP_MS, START_MS + 1_800_000]);
    steps.update([], START_MS);
    expect(steps.of("peer")).toEqual([]);
  });
});
