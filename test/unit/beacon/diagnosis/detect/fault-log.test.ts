/** Tests when FaultLog begins and ends a fault from one end's probes. */
import { FaultLog } from "../../../../../src/beacon/diagnosis/detect/fault-log.js";
import type { CountedProbe } from "../../../../../src/beacon/diagnosis/detect/probes.js";
import { MAX_FAULTS } from "../../../../../src/beacon/records/codecs/link-codec.js";
import type { LinkFault } from "../../../../../src/beacon/records/record.js";
import {
  type Behaviour,
  during,
  good,
  JudgingNode,
  late,
  lost,
  MS,
  START_MS,
} from "../../../../harness/judging-node.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

const others = { c: good, d: good };

describe("FaultLog", () => {
  test.each<[string, Behaviour, Partial<LinkFault>]>([
    ["late", late, { what: "slow", rttUs: 42_000, usualUs: 1_000 }],
    ["silent", lost, { what: "no-answer", lossRatio: 1 }],
    ["late most of the time", (s) => (s % 6 === 5 ? 1 : 120), { what: "slow" }],
    ["lossy, in bursts", (s) => (s % 12 < 2 ? undefined : 1), { what: "loss" }],
  ])(
    "reports a link that is %s within 20 s with its exact start, and ends the fault within 40 s",
    (_name, bad, expected) => {
      const node = new JudgingNode({ b: during(120, 240, bad), ...others });
      expect(node.until(true, 140)).toBeDefined();
      expect(node.open()).toMatchObject([{ ...expected, sinceS: 120 }]);
      node.pass(240 - node.second);
      expect(node.open()).toMatchObject([{ ...expected, sinceS: 120 }]);
      expect(node.until(false, 280)).toBeDefined();
      const [fault] = node.faults();
      expect(fault).toMatchObject({ ...expected, sinceS: 120 });
      expect(fault?.untilS).toBeGreaterThan(227);
      expect(fault?.untilS).toBeLessThanOrEqual(240);
      expect(node.pass(600).faults()).toHaveLength(1);
    },
  );

  const at =
    (...seconds: number[]): Behaviour =>
    (second) =>
      seconds.includes(second) ? undefined : 1;
  const every =
    (step: number): Behaviour =>
    (second) =>
      second % step === 0 ? undefined : 1;

  test.each<[string, Behaviour, string | undefined]>([
    ["10 ms more than usual", during(60, 120, () => 11), "slow"],
    ["9.9 ms more than usual", during(60, 120, () => 10.9), "slight-delay"],
    ["1.9 ms more than usual", during(60, 120, () => 2.9), undefined],
    ["late for 12 s", during(60, 72, late), undefined],
    ["late for 13 s", during(60, 73, late), "slow"],
    ["no answer for 13 s", during(60, 73, lost), "no-answer"],
    ["no answer for 12 s", during(60, 72, lost), undefined],
    ["one lost probe", at(60), undefined],
    ["two lost probes in half a minute", at(60, 75), undefined],
    ["three lost probes in half a minute", at(60, 75, 89), "loss"],
    ["three lost probes in a minute", at(60, 85, 119), undefined],
    ["2 % loss", every(50), "loss"],
    ["1 % loss", every(100), undefined],
  ])("applies its detection thresholds to: %s", (_name, behaviour, expected) => {
    const node = new JudgingNode({ b: behaviour, ...others }).pass(400);
    expect(node.faults().map(({ what }) => what)).toEqual(expected === undefined ? [] : [expected]);
  });

  test("reports nothing for a new link before 20 probes, and takes its first round-trip time as usual", () => {
    const node = new JudgingNode({ b: () => 80, c: lost, d: good, e: good });
    expect([node.pass(19).faults("b"), node.faults("c")]).toEqual([[], []]);
    expect(node.pass(300).faults("b")).toEqual([]);
    expect(node.faults("c")).toMatchObject([{ what: "no-answer", sinceS: 0 }]);
  });

  test.each([
    ["late", late],
    ["silent", lost],
  ])("holds a fault back for a minute if most peers are %s at once, and keeps its true start", (_name, bad) => {
    const short = during(60, 110, bad);
    expect(new JudgingNode({ b: short, c: short, d: short }).pass(400).faults()).toEqual([]);
    const long = during(60, 400, bad);
    const node = new JudgingNode({ b: long, c: long, d: good });
    expect(node.pass(119).faults()).toEqual([]);
    expect(node.pass(2).open()).toMatchObject([{ sinceS: 60 }]);
  });

  test("reports no fault in an hour with 0.1 % loss", () => {
    const random = seededRandom(1);
    const chance: Behaviour = () => (random() < 0.001 ? undefined : 1 + random());
    const node = new JudgingNode({ b: chance, c: chance, d: chance, e: chance });
    node.everyS = 5;
    node.pass(3_600);
    expect(["b", "c", "d", "e"].flatMap((peer) => node.faults(peer))).toEqual([]);
  });

  test("keeps a start for each fault, and continues a fault that returns within half a minute", () => {
    const node = new JudgingNode({
      b: (s) => (s >= 400 && s < 460 ? undefined : s >= 100 && s < 700 && !(s >= 200 && s < 225) ? 42 : 1),
      ...others,
    });
    node.pass(455);
    expect(node.open()).toMatchObject([
      { what: "slow", sinceS: 100 },
      { what: "no-answer", sinceS: 400 },
    ]);
    expect(node.pass(445).faults()).toMatchObject([
      { what: "slow", sinceS: 100, untilS: 700 },
      { what: "no-answer", sinceS: 400, untilS: 460 },
    ]);
  });

  test("keeps the earlier usual round-trip time while a link is slow", () => {
    const node = new JudgingNode({ b: during(60, 4_000, late), ...others });
    node.usualUs = 1_200;
    node.pass(120);
    node.usualUs = 42_000;
    expect(node.pass(1_000).open()).toMatchObject([{ what: "slow", usualUs: 1_200 }]);
  });

  test("begins no fault after its own node stalled, but still ends faults", () => {
    const node = new JudgingNode({ b: during(60, 120, late), c: during(120, 180, late), d: good });
    node.pass(100).canJudge = false;
    node.pass(100);
    expect(node.faults("b")).toMatchObject([{ untilS: 120 }]);
    expect(node.faults("c")).toEqual([]);
  });

  test("ends the faults of a link that was not probed for a while at its last evaluation", () => {
    const { log } = new JudgingNode({ b: during(60, 120, late), ...others }).pass(120);
    const node = new JudgingNode({ b: good, ...others }, log);
    node.second = 4_000;
    node.pass(1);
    expect(node.faults()).toMatchObject([{ what: "slow", sinceS: 60, untilS: 120 }]);
  });

  test.each([30, 170, 500])("does not add its own downtime of %i s to an outage that ended meanwhile", (downS) => {
    const node = new JudgingNode({ b: during(60, 115, lost), ...others }).pass(110).restarted(downS);
    // A sidecar knows its peers before the first probe has a result.
    node.log.updateFaults([{ peer: "b", probes: [] }], START_MS + node.second * MS, true);
    expect(node.pass(60).faults()).toMatchObject([{ what: "no-answer", sinceS: 60, untilS: 110, isCutShort: true }]);
  });

  test("keeps an outage that outlasts its own downtime as one outage", () => {
    const node = new JudgingNode({ b: during(60, 330, lost), ...others }).pass(110).restarted(170);
    expect(node.pass(120).faults()).toEqual([{ what: "no-answer", sinceS: 60, untilS: 330, lossRatio: 1 }]);
  });

  test("continues a fault after a restart, and drops the oldest faults and those older than a day", () => {
    const before = new JudgingNode({ b: during(60, 9_999, late), ...others }).pass(120);
    expect(before.restarted(20).pass(25).open()).toMatchObject([{ what: "slow", sinceS: 60 }]);

    const often = new JudgingNode({ b: (s) => (s % 300 < 60 ? 42 : 1), ...others });
    Object.assign(often, { usualUs: 1_000, everyS: 5 });
    const starts = often
      .pass(3_200)
      .faults()
      .map(({ sinceS }) => sinceS);
    expect(starts).toEqual(Array.from({ length: MAX_FAULTS }, (_, i) => 3_000 - 300 * i));
    often.log.updateFaults([{ peer: "b", probes: [], usualUs: undefined }], START_MS + 89_000 * MS, true);
    expect(often.faults().map(({ sinceS }) => sinceS)).toEqual([3_000, 2_700]);
  });

  test.each([
    ["slow", 15],
    ["slight-delay", 5],
  ])("ends a %s fault after a day and takes the new round-trip time as usual", (what, ms) => {
    const node = new JudgingNode({ b: (second) => (second < 120 ? 1 : ms), ...others }).pass(240);
    expect(node.open()).toMatchObject([{ what, usualUs: 1_000 }]);
    // One probe in 100 s keeps the test quick.
    for (; node.second < 86_400 + 600; node.second += 99) node.pass(1);
    expect(node.faults()).toMatchObject([{ what, sinceS: 120, becameUsual: true }]);
    expect(node.open()).toEqual([]);
  });

  test.each([
    ["all probes got a late reply", "LLLL", ["host-stalled"]],
    ["the first ones did, until the peer's socket was full", "LLLLLLLLLLLLxxxxxxxxxxxxxxxxxx", ["host-stalled"]],
    ["only the last probes did, as after ARP", "xxxLLL", []],
    ["only the first few did, as after a Wi-Fi outage", "LLLLLxxxxxxxxx", ["no-answer"]],
  ])("tells a stall of the peer from an outage if %s", (_name, run, expected) => {
    const probes = Array.from({ length: 140 }, (_, sequence): CountedProbe => {
      const head = { sequence, sentAtMs: START_MS + sequence * MS };
      const fate = run[sequence - 100];
      if (fate === undefined)
        return { outcome: "received", rttUs: MS, reflectorSequence: sequence, reordered: false, ...head };
      return { outcome: "lost", ...head, ...(fate === "L" && { isLate: true as const }) };
    });
    const log = new FaultLog();
    log.updateFaults([{ peer: "b", probes, usualUs: MS }], START_MS + 140 * MS, true);
    expect(log.faultsForLinkReport("b").map(({ what }) => what)).toEqual(expected);
  });

  test("signs a fault that a scan found even if its own node stalled", () => {
    const log = new FaultLog();
    const faults = [{ what: "loss", sinceMs: START_MS, lossRatio: 0.01 }] as const;
    log.updateFaults(
      [{ peer: "b", probes: [], usualUs: MS, scan: { faults, tcpPasses: false } }],
      START_MS + MS,
      false,
    );
    expect(log.faultsForLinkReport("b")).toEqual(faults);
  });

  test("ends a scanned link's loss with its last lost probe, and does not reopen it for one more", () => {
    const log = new FaultLog();
    const probes: CountedProbe[] = [];
    for (let sequence = 0; sequence <= 140; sequence += 1) {
      const head = { sequence, sentAtMs: START_MS + sequence * MS };
      const isLost = (sequence >= 40 && sequence <= 100 && sequence % 4 === 0) || sequence === 140;
      const reply = { outcome: "received", rttUs: MS, reflectorSequence: sequence, reordered: false } as const;
      probes.push(isLost ? { outcome: "lost", ...head } : { ...reply, ...head });
      const loss = { what: "loss", sinceMs: START_MS + 40 * MS, lossRatio: 0.25 } as const;
      const afterLoss = probes[1 + probes.findLastIndex(({ outcome }) => outcome === "lost")];
      const passingSinceMs = { probes: afterLoss?.sentAtMs, largeProbes: START_MS, handshakes: START_MS };
      const scan = { faults: sequence >= 60 && sequence < 130 ? [loss] : [], passingSinceMs, tcpPasses: false };
      log.updateFaults([{ peer: "b", probes, usualUs: MS, scan }], head.sentAtMs, true);
    }
    expect(log.faultsForLinkReport("b")).toMatchObject([
      { what: "loss", sinceMs: START_MS + 40 * MS, untilMs: START_MS + 101 * MS },
    ]);
  });

  test("ends a slow fault when only half of the replies are late", () => {
    const node = new JudgingNode({
      b: (s) => (s < 60 ? 1 : s < 120 ? 42 : s % 2 === 0 ? 1 : 30 + (s % 7) * 10),
      ...others,
    });
    expect(node.pass(120).open()).toMatchObject([{ what: "slow" }]);
    node.pass(100);
    const active = node.open().map(({ what }) => what);
    expect(active).not.toContain("slow");
    expect(active).toContain("late-tail");
  });

  test.each([40, 100])("gives a fault its own start if the link was good for %i s after an earlier one", (goodS) => {
    const node = new JudgingNode({ b: (s) => (s < 60 || (s >= 200 && s < 200 + goodS) ? 1 : 42), ...others });
    expect(node.pass(400).faults()).toMatchObject([{ sinceS: 200 + goodS }, { sinceS: 60, untilS: 200 }]);
  });

  test("signs an outage that reached its minimum length and ended between two judgements", () => {
    const node = new JudgingNode({ b: during(61, 75, lost), ...others });
    node.everyS = 5;
    expect(node.pass(100).faults()).toEqual([{ what: "no-answer", lossRatio: 1, sinceS: 61, untilS: 75 }]);
  });

  test("does not hold back the outages of peers that Consul reports as failed", () => {
    const probes = Array.from({ length: 20 }, (_, sequence): CountedProbe => {
      return { outcome: "lost", sequence, sentAtMs: START_MS + sequence * MS };
    });
    const signed = (isDead: boolean): number => {
      const log = new FaultLog();
      log.updateFaults(
        ["b", "c"].map((peer) => ({ peer, probes, isDead })),
        START_MS + 20 * MS,
        true,
      );
      return log.all(new Set(["b", "c"]), START_MS + 20 * MS).length;
    };
    expect([signed(true), signed(false)]).toEqual([2, 0]);
  });

  test.each([
    ["a delay", late, "slow"],
    ["a slight delay", () => 5, "slight-delay"],
    ["spikes", (s: number) => (s % 5 === 0 ? 100 : 1), "late-tail"],
    ["an outage", lost, "no-answer"],
    ["interruptions", (s: number) => (s % 300 < 5 ? undefined : 1), "flapping"],
  ])("keeps %s active at every moment after a restart, and ends it after a repair", (_name, bad, what) => {
    const node = new JudgingNode({ b: during(300, 1_500, bad), ...others });
    node.everyS = 5;
    const [before] = node.pass(700).open();
    const again = node.restarted(150).pass(5).restarted();
    expect(again.states(500)).toEqual([what]);
    expect(again.open()).toMatchObject([{ sinceS: 300, ...(before?.usualUs && { usualUs: 1_000 }) }]);
    expect([again.log.watchedSinceMs("b"), again.log.watchedSinceMs("c")]).toEqual([START_MS, START_MS]);
    expect(again.pass(750).open()).toEqual([]);
  });

  test("continues the flapping that release 0.3.1 saved without its interruptions", () => {
    const node = new JudgingNode({ b: during(300, 1_000, (s) => (s % 300 < 5 ? undefined : 1)), ...others });
    node.everyS = 5;
    const again = node.pass(700).restarted(5, []);
    expect(again.states(1_500)).toEqual(["flapping", ""]);
    expect(again.faults()).toMatchObject([{ sinceS: 300, untilS: 905, interruptions: 3 }]);
  });

  test("ends a saved fault where it was cut short if the sidecar was stopped for long", () => {
    const node = new JudgingNode({ b: during(60, 200, late), ...others }).pass(120).restarted(3_600);
    expect(node.pass(1).faults()).toMatchObject([{ sinceS: 60, untilS: 120, isCutShort: true }]);
  });

  test("takes the start of a link from its stored baseline, once the link has enough probes", () => {
    const log = new FaultLog();
    const watchedAfter = (length: number) => {
      const probes = Array.from({ length }, (_, sequence): CountedProbe => {
        const reply = { outcome: "received", rttUs: MS, reflectorSequence: sequence, reordered: false } as const;
        return { sequence, sentAtMs: START_MS + sequence * MS, ...reply };
      });
      log.updateFaults([{ peer: "b", probes, usualUs: MS, measuredSinceMs: 7 }], START_MS + length * MS, true);
      return log.watchedSinceMs("b");
    };
    expect([watchedAfter(19), watchedAfter(20)]).toEqual([START_MS, 7]);
  });

  test("forgets a peer that has not been probed for a day", () => {
    const { log } = new JudgingNode({ b: during(60, 120, late), ...others }).pass(120);
    const after = (seconds: number) => {
      log.updateFaults([], START_MS + (120 + seconds) * MS, true);
      return [log.watchedSinceMs("b"), log.faultsForLinkReport("b").length];
    };
    expect([after(86_399), after(86_400)]).toEqual([
      [START_MS, 1],
      [undefined, 0],
    ]);
  });

  test("drops the saved faults of a peer that is not probed again, a day after they ended", () => {
    const log = new FaultLog([["b", [{ what: "loss", sinceMs: START_MS - MS, untilMs: START_MS }]]]);
    const countAfter = (seconds: number): number => {
      log.updateFaults([], START_MS + seconds * MS, true);
      return log.faultsForLinkReport("b").length;
    };
    expect([countAfter(86_399), countAfter(86_400)]).toEqual([1, 0]);
  });

  test("ranks a bad fault before a degraded one, and that before an interruption, however old they are", () => {
    const faults = (["interruption", "slight-loss", "loss"] as const).map((what, age): LinkFault => ({
      what,
      sinceMs: START_MS - 10 * MS,
      untilMs: START_MS - age * MS,
    }));
    const ranked = new FaultLog([["b", faults]]).faultsOutsideLinkReports(new Set(), new Set(), START_MS);
    expect(ranked.map(({ fault }) => fault.what)).toEqual(["loss", "slight-loss", "interruption"]);
  });
});

describe("FaultLog: a dead flow of the regular probes", () => {
  /** Lets time pass, in which the scan sees these signs of life every second. */
  function passWith(node: JudgingNode, seconds: number, ...signs: ("repliedAtMs" | "otherFlowWorkedAtMs")[]) {
    for (let left = seconds; left > 0; left -= 1) {
      const times = Object.fromEntries(signs.map((sign) => [sign, START_MS + node.second * MS]));
      node.scan = { faults: [], tcpPasses: false, ...times };
      node.pass(1);
    }
    return node;
  }

  test("is neither an outage nor an interruption while another flow works", () => {
    const node = new JudgingNode({ b: during(60, 100, lost), ...others }).pass(64);
    expect(passWith(node, 35, "repliedAtMs", "otherFlowWorkedAtMs").pass(60).faults()).toEqual([]);
  });

  test("is an outage from the last reply on any flow, until another flow works", () => {
    const node = new JudgingNode({ b: during(60, 400, lost), ...others }).pass(64);
    expect(passWith(node, 17, "repliedAtMs").pass(20).open()).toMatchObject([{ what: "no-answer", sinceS: 80 }]);
    expect(passWith(node, 1, "repliedAtMs").open()).toMatchObject([{ what: "no-answer", sinceS: 80 }]);
    expect(passWith(node, 5, "repliedAtMs", "otherFlowWorkedAtMs").open()).toEqual([]);
    node.pass(15);
    for (let second = 0; second < 10; second += 1) expect(node.pass(1).open()).toMatchObject([{ what: "no-answer" }]);
  });
});

describe("FaultLog: counts of an earlier scan", () => {
  const loss = { what: "loss", sinceMs: START_MS, lossRatio: 0.1 } as const;
  const paths = { what: "dead-paths", sinceMs: START_MS, lossRatio: 1, shareRatio: 0.1 } as const;

  test.each([
    ["the usual loss", 3, [], 5, { sent: 1_000, lost: 3 }],
    ["a loss with its fault", 100, [loss], 5, { sent: 1_000, lost: 100, fault: loss }],
    ["nothing of a bad path", 100, [paths], 5, undefined],
    ["nothing after a long gap", 3, [], 700, undefined],
  ])("gives a new scan %s", (_, lostProbes, faults, downS, expected) => {
    const node = new JudgingNode({ b: good });
    node.scan = { faults, counts: { sent: 1_000, lost: lostProbes }, tcpPasses: false };
    const { log, second } = node.pass(30).restarted(downS);
    expect(log.earlierLoss("b", START_MS + second * MS)).toEqual(
      expected && { sinceMs: expect.any(Number), ...expected },
    );
  });
});
