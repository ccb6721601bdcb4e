/** Tests a link's current values: what one end signs, and how a reader combines both ends. */
import type { CountedProbe } from "../../../../../src/beacon/diagnosis/detect/probes.js";
import { FaultLog } from "../../../../../src/beacon/diagnosis/detect/fault-log.js";
import { linksIncludingDownNodes } from "../../../../../src/beacon/diagnosis/summary/unanswered.js";
import { clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import { withNetworkValues } from "../../../../../src/beacon/quality/peer-measurements.js";
import { linksOf } from "../../../../../src/beacon/quality/links.js";
import { hasFaultSeverityChanged, currentValuesOf } from "../../../../../src/beacon/diagnosis/detect/present.js";
import type { LinkFault, CurrentLinkValues, SignedLinkReport } from "../../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { linksDocument } from "../../../../../src/cli/listings/link-document.js";
import { linkTable } from "../../../../../src/cli/listings/link-list.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import { linkReportAbout, linkedView } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";

/** A round-trip time in microseconds, or the direction in which the probe is lost. */
type Fate = number | "out" | "back";

/** Runs one probe a second through the real detectors, and returns what the end would sign after each probe. */
function signedOver(seconds: number, fateAt: (second: number) => Fate) {
  const [log, probes] = [new FaultLog(), [] as CountedProbe[]];
  let replies = 0;
  return Array.from({ length: seconds }, (_, sequence) => {
    const [fate, head] = [fateAt(sequence), { sequence, sentAtMs: NOW_MS + sequence * 1_000 }];
    if (fate !== "out") replies += 1;
    probes.push(
      typeof fate === "number"
        ? { outcome: "received", rttUs: fate, reflectorSequence: replies, reordered: false, ...head }
        : { outcome: "lost", ...head },
    );
    if (probes.length > 300) probes.shift();
    log.updateFaults([{ peer: "peer", probes, usualUs: undefined }], head.sentAtMs, true);
    const faults = log.faultsForLinkReport("peer");
    const lasting = faults.find(({ untilMs }) => untilMs === undefined)?.what;
    return { lasting, faults, present: currentValuesOf(probes, faults) as CurrentLinkValues };
  });
}
const usual = (second: number): number => 500 + (second % 2) * 20;

describe("currentValuesOf", () => {
  test.each([15_000, 40_000, 300_000])(
    "shows a delay of %i µs exactly while the fault is active, without counting it as jitter",
    (us) => {
      const signed = signedOver(500, (second) => usual(second) + (second >= 300 && second < 400 ? us : 0));
      const [begin, end] = [signed.findIndex(({ lasting }) => lasting), signed.findLastIndex(({ lasting }) => lasting)];
      expect([begin > 300, end > 400, end < 430]).toEqual([true, true, true]);
      for (const { present } of signed.slice(begin, end + 1)) expect(present.rtt?.p50Us).toBeGreaterThan(us);
      for (const { present } of signed.slice(end + 1)) expect(present.rtt?.p95Us).toBeLessThan(1_000);
      for (const at of [begin, end + 1]) expect(signed[at]?.present.jitterUs).toBeLessThan(30);
    },
  );

  test.each([
    [10, "out", { backwardLost: 0 }],
    [4, "back", { forwardLost: 0 }],
  ] as const)("shows the loss of one probe in %i (%s) exactly while the fault is active", (every, way, direction) => {
    const signed = signedOver(600, (s) => (s >= 300 && s < 450 && s % every === 0 ? way : usual(s)));
    const lasting = signed.filter((one) => one.lasting === "loss");
    expect(lasting.length).toBeGreaterThan(100);
    for (const { present } of lasting) expect(present.lossRatio).toBeGreaterThan(0.08);
    expect(signed[449]?.present.lossRatio).toBeCloseTo(1 / every, 1);
    expect(signed[449]?.present.direction).toMatchObject(direction);
    const after = signed.slice(1 + signed.findLastIndex((one) => one.lasting));
    expect(new Set(after.map(({ present }) => present.lossRatio))).toEqual(new Set([0]));
  });

  test("follows an active fault that gets worse or better", () => {
    const worse = signedOver(330, (s) => (s % (s < 300 ? 20 : 2) === 0 ? "out" : usual(s)));
    expect(worse.at(-1)?.present.lossRatio).toBeCloseTo(0.5, 1);
    const better = signedOver(230, (s) => usual(s) + (s < 100 ? 0 : s < 200 ? 200_000 : 30_000));
    expect(better.at(-1)).toMatchObject({ faults: [{ rttUs: expect.closeTo(200_500, -3) }] });
    expect(better.at(-1)?.present.rtt?.p50Us).toBeCloseTo(30_500, -3);
  });

  test("gives total loss for an outage, and no loss for a short interruption", () => {
    expect(signedOver(120, (s) => (s < 100 ? usual(s) : "out")).at(-1)?.present).toEqual({ lossRatio: 1 });
    expect(signedOver(120, (s) => (s >= 100 && s < 106 ? "out" : usual(s))).at(-1)?.present.lossRatio).toBe(0);
  });

  test("takes a small loss from the scans, which have more probes", () => {
    const probes = Array.from({ length: 100 }, (_, sequence): CountedProbe => {
      const head = { sequence, sentAtMs: NOW_MS + sequence * 1_000 };
      if (sequence === 90) return { outcome: "lost", ...head };
      return { outcome: "received", rttUs: 500, reflectorSequence: sequence, reordered: false, ...head };
    });
    expect(currentValuesOf(probes, [], { faults: [], counts: { sent: 4_000, lost: 2 } })?.lossRatio).toBe(0.0005);
    const fault: LinkFault = { what: "loss", sinceMs: NOW_MS + 90_000, lossRatio: 0.03 };
    expect(currentValuesOf(probes, [fault], { faults: [{ ...fault, lossRatio: 0.012 }] })?.lossRatio).toBe(0.012);
    const paths: LinkFault = { what: "dead-paths", sinceMs: NOW_MS, lossRatio: 1, shareRatio: 0.25 };
    expect(currentValuesOf(probes, [paths])?.lossRatio).toBe(0.25);
  });

  /** Returns one probe a second, each with its round-trip time in microseconds, or lost if that is undefined. */
  const probesOf = (timesUs: readonly (number | undefined)[]): CountedProbe[] =>
    timesUs.map((rttUs, sequence) => {
      const head = { sequence, sentAtMs: NOW_MS + sequence * 1_000 };
      if (rttUs === undefined) return { outcome: "lost", ...head };
      return { outcome: "received", rttUs, reflectorSequence: sequence, reordered: false, ...head };
    });
  const times = (count: number, us: number): number[] => Array<number>(count).fill(us);

  test("shows only the delayed replies during a slight delay, or the fault's own value if none is recent", () => {
    const fault: LinkFault = { what: "slight-delay", sinceMs: NOW_MS, usualUs: 500, rttUs: 5_000 };
    expect(currentValuesOf(probesOf([...times(15, 500), ...times(5, 4_000)]), [fault])?.rtt?.p50Us).toBe(4_000);
    expect(currentValuesOf(probesOf(times(20, 500)), [fault])?.rtt).toEqual({ p50Us: 5_000, p95Us: 5_000 });
  });

  test("keeps a run of late replies in the 95th percentile only while the link has a late tail", () => {
    const probes = probesOf([...times(8, 500), ...times(4, 80_000), ...times(8, 500)]);
    expect(currentValuesOf(probes, [{ what: "late-tail", sinceMs: NOW_MS }])?.rtt?.p95Us).toBe(80_000);
    expect(currentValuesOf(probes, [])?.rtt?.p95Us).toBe(500);
  });

  test("gives a flapping link the loss of its fault, without a direction if no recent probe was lost", () => {
    const present = currentValuesOf(probesOf(times(20, 500)), [{ what: "flapping", sinceMs: NOW_MS, lossRatio: 0.1 }]);
    expect(present).toEqual({ lossRatio: 0.1, rtt: { p50Us: 500, p95Us: 500 }, jitterUs: 0 });
  });
});

const SINCE_MS = NOW_MS - 30_000;
const SLOW: LinkFault = { what: "slow", sinceMs: SINCE_MS, rttUs: 90_000, usualUs: 10_000 };
const now = (p50Us: number, lossRatio = 0): CurrentLinkValues => ({
  lossRatio,
  rtt: { p50Us, p95Us: p50Us },
  jitterUs: 50,
});

describe("hasFaultSeverityChanged", () => {
  const moved = (faults: LinkFault[], present: CurrentLinkValues): boolean =>
    hasFaultSeverityChanged(
      [linkReportAbout(2, { faults, present: now(40_000, 0.1) })],
      [linkReportAbout(2, { faults, present })],
    );

  test("returns true if the value of an active fault has doubled or halved", () => {
    const loss: LinkFault = { what: "loss", sinceMs: SINCE_MS };
    expect([moved([SLOW], now(90_000)), moved([SLOW], now(15_000)), moved([loss], now(1, 0.3))]).not.toContain(false);
    expect([moved([SLOW], now(60_000)), moved([loss], now(1, 0.15)), moved([], now(1, 0.9))]).not.toContain(true);
  });

  test("returns true if a published loss has ended without having been a fault", () => {
    expect([moved([], now(1, 0.001)), moved([], now(1, 0.02))]).toEqual([true, false]);
  });

  test("returns false for a link that has no published value yet", () => {
    expect(hasFaultSeverityChanged([], [linkReportAbout(2, { faults: [SLOW], present: now(90_000) })])).toBe(false);
  });
});

describe("linksOf: current values", () => {
  const pair = (a: Partial<SignedLinkReport>, b: Partial<SignedLinkReport>): NodeView[] => [
    linkedView(1, [linkReportAbout(2, { faults: [], ...a })]),
    linkedView(2, [linkReportAbout(1, { faults: [], ...b })]),
  ];

  test("gives the link, its nodes and the status line the same figure, and keeps the five-minute value in JSON", () => {
    const nodes = pair({ faults: [SLOW], present: now(40_000) }, { present: now(41_000) });
    expect(withNetworkValues(nodes, NOW_MS)[0]?.network).toEqual({ latencyUs: 41_000, jitterUs: 50, lossRatio: 0 });
    expect(statusLineOf(clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }), NOW_MS).proof).toContain(
      "41 ms (usually 10",
    );
    expect(linksDocument(linksOf(nodes, NOW_MS)).links).toMatchObject([
      { latency: { ms: 10 }, present: { latency: { ms: 41 }, noAnswer: false } },
    ]);
  });

  test("splits the current loss between the directions", () => {
    const lossy = { ...now(10_000, 0.2), direction: { forwardLost: 0, backwardLost: 3 } };
    expect(linksOf(pair({ present: lossy }, { present: now(10_000) }), NOW_MS)).toMatchObject([
      { lossRatio: 0.2, aToBLossRatio: 0, bToALossRatio: expect.closeTo(0.2), fiveMinutes: { lossRatio: 0 } },
    ]);
  });

  test("uses the window of an end that has no current values", () => {
    const [link] = linksOf(pair({ received: 48 }, { present: now(900) }), NOW_MS);
    expect(link).toMatchObject({ lossRatio: 0.25, rtt: { p50Us: 10_000 } });
  });

  test.each([undefined, NOW_MS + 60_000])(
    "lists the links of a dead node as without answer (acknowledged until %s)",
    (knownUntilMs) => {
      const dead = { alive: false, fault: { what: "node-down" as const }, ...(knownUntilMs && { knownUntilMs }) };
      const nodes = [
        // The first peer has not published since the node died, and the second peer has dropped the link.
        linkedView(1, [linkReportAbout(2, { faults: [] }), linkReportAbout(3, { faults: [] })]),
        linkedView(2, [linkReportAbout(1, { faults: [] })]),
        linkedView(3, [linkReportAbout(1), linkReportAbout(2)], {}, dead),
      ];
      const verdict = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
      const lines = linkTable(linksIncludingDownNodes(nodes, verdict, NOW_MS), {
        columns: 200,
        color: false,
        verdict,
      }).split("\n");
      const ofDead = lines.filter((line) => line.includes("node-3"));
      expect(ofDead).toEqual([expect.stringContaining("no answer"), expect.stringContaining("no answer")]);
      const { proof, advice } = statusLineOf(verdict, NOW_MS);
      expect(knownUntilMs === undefined ? advice : proof).toMatch(/^(Start node-3\.|2 nodes reach each other)/);
    },
  );
});

describe("currentValuesOf: a node that stalls", () => {
  const replies = (rttOf: (i: number) => number) =>
    Array.from({ length: 100 }, (_, i) => ({
      outcome: "received" as const,
      sequence: i,
      reflectorSequence: i,
      sentAtMs: 500 * i,
      reordered: false,
      rttUs: rttOf(i),
    }));

  test("leaves one spike out of the jitter, but not two", () => {
    const jitterWith = (...spikes: number[]) =>
      currentValuesOf(
        replies((i) => (spikes.includes(i) ? 700_000 : 900)),
        [],
      )?.jitterUs;
    expect(jitterWith(90)).toBe(0);
    expect(jitterWith(85, 90)).toBeGreaterThan(40_000);
  });

  test("counts neither late replies nor unanswered scans as loss", () => {
    const probes = replies(() => 900).map((probe, i) =>
      i % 20 === 9 ? { ...probe, outcome: "lost" as const, isLate: true as const } : probe,
    );
    const scan = { faults: [], counts: { sent: 200, lost: 14 } };
    expect(currentValuesOf(probes, [{ what: "host-stalled", sinceMs: 4_000 }], scan)?.lossRatio).toBe(0);
    expect(currentValuesOf(probes, [], scan)?.lossRatio).toBe(0.07);
  });
});
