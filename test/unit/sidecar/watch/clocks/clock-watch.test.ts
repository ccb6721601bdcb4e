import { clockFaults, ClockWatch } from "../../../../../src/sidecar/watch/clocks/clock-watch.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { ClockTelemetry } from "../../../../../src/sidecar/watch/clocks/clock-telemetry.js";
import { identity, NOW_MS, verifiedBeacon } from "../../../../harness/records.js";
import { keyHex } from "../../../../harness/rotations.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { recordingLogger } from "../../../../harness/loggers.js";

const HOUR_MS = 3_600_000;
const of = (offsets: Record<string, number>, movedMs?: number) =>
  clockFaults(new Map(Object.entries(offsets)), movedMs);

describe("clockFaults", () => {
  test("blames a single peer that is ahead or behind", () => {
    expect(of({ a: 200, b: -900, c: HOUR_MS })).toEqual({ medianMs: 0, peers: new Map([["c", HOUR_MS]]) });
    expect([...of({ a: 0, b: -HOUR_MS, c: 0 }).peers.keys()]).toEqual(["b"]);
    // These offsets are within the tolerance for skew and delay.
    expect(of({ a: 9_000, b: 0, c: -50_000 }).peers.size).toBe(0);
  });

  test("blames this node if all others agree and its clock has moved or never agreed", () => {
    for (const offset of [HOUR_MS, -HOUR_MS]) {
      expect(of({ a: offset, b: offset + 100, c: offset - 300 }, -offset)).toMatchObject({
        whose: "own",
        peers: new Map(),
      });
      expect(of({ a: offset, b: offset, c: offset }, undefined).whose).toBe("own");
      expect(of({ a: offset, b: offset, c: offset, d: 0 }, -offset)).toMatchObject({
        whose: "own",
        peers: new Map([["d", -offset]]),
      });
    }
  });

  test("does not blame the only peer whose records arrive without delay", () => {
    expect(of({ a: -18_700, b: -25_000, c: -21_000, d: -40 }).peers.size).toBe(0);
  });

  test("blames the fleet if the others moved together and this node's clock did not", () => {
    expect(of({ a: HOUR_MS, b: HOUR_MS, c: HOUR_MS + 40 }, 12)).toMatchObject({ whose: "fleet", peers: new Map() });
  });

  test("blames nobody if there are too few peers or no majority", () => {
    expect(of({ a: HOUR_MS })).toEqual({ peers: new Map() });
    expect(of({ a: HOUR_MS, b: 3 * HOUR_MS }).whose).toBeUndefined();
  });
});

/** Simulates peers that each send a beacon per second, with clocks that a test can step. */
class Fleet {
  mono = 0;
  wallMs = NOW_MS;
  sequence = 0;
  readonly peersMs: number[];
  readonly watch: ClockWatch;
  constructor(peers: number) {
    this.peersMs = Array.from({ length: peers }, () => 0);
    this.watch = new ClockWatch({ nowMs: () => this.wallMs + this.mono, monoMs: () => this.mono }, { key: keyHex(99) });
  }
  beat(times = 1): ReturnType<ClockWatch["faults"]> {
    for (let i = 0; i < times; i += 1) {
      this.mono += 1_000;
      this.sequence += 1;
      this.peersMs.forEach((offset, peer) => this.say(peer, this.sequence, NOW_MS + this.mono + offset));
    }
    return this.watch.faults();
  }
  say(peer: number, sequence: number, issuedAtMs: number, trusted = true): void {
    this.watch.observe(verifiedBeacon({ node: `n${String(peer)}`, sequence, issuedAtMs }, identity(peer + 1)), trusted);
  }
}

describe("ClockWatch", () => {
  test("takes no sample from records that waited in Consul, although their nodes are known", () => {
    const fleet = new Fleet(3);
    fleet.beat();
    fleet.mono += 120_000;
    for (const peer of [0, 1, 2]) {
      const record = { node: `n${String(peer)}`, sequence: 2, issuedAtMs: NOW_MS + 20_000 };
      fleet.watch.observe(verifiedBeacon(record, identity(peer + 1)), true, true);
    }
    expect(fleet.watch.faults()).toEqual({ peers: new Map() });
  });

  test("attributes a step to this node, one peer or the fleet, and clears it after the correction", () => {
    const fleet = new Fleet(3);
    expect(fleet.beat(5)).toMatchObject({ medianMs: 0, peers: new Map() });
    for (const step of [HOUR_MS, -HOUR_MS]) {
      fleet.wallMs += step;
      expect(fleet.beat(5)).toMatchObject({ whose: "own", medianMs: -step });
      fleet.wallMs -= step;
      expect(fleet.beat(5)).toMatchObject({ medianMs: 0, peers: new Map() });
      fleet.peersMs[1] = step;
      expect(fleet.beat(5)).toMatchObject({ medianMs: 0, peers: new Map([["n1", step]]) });
      fleet.peersMs.fill(step);
      expect(fleet.beat(5)).toMatchObject({ whose: "fleet", medianMs: step });
      fleet.peersMs.fill(0);
      expect(fleet.beat(5).whose).toBeUndefined();
    }
  });

  test("ignores old beacons that arrive in a burst", () => {
    const fleet = new Fleet(0);
    for (let peer = 0; peer < 3; peer += 1)
      for (let sequence = 1; sequence <= 20; sequence += 1)
        fleet.say(peer, sequence, NOW_MS - HOUR_MS + sequence * 1_000);
    expect(fleet.watch.faults()).toEqual({ peers: new Map() });
  });

  test("ignores replays, untrusted keys and this node's own beacons", () => {
    const fleet = new Fleet(3);
    fleet.beat(5);
    fleet.mono += 1_000;
    fleet.say(0, 2, NOW_MS - HOUR_MS);
    fleet.say(1, 99, NOW_MS + HOUR_MS, false);
    expect(fleet.watch.faults()).toMatchObject({ peers: new Map() });
    const own = new ClockWatch(manualClock(NOW_MS), { key: keyHex(1) });
    own.observe(verifiedBeacon({}, identity(1)), true);
    expect(own.faults()).toEqual({ peers: new Map() });
  });

  test("forgets peers that have sent no beacon for ten minutes", () => {
    const fleet = new Fleet(3);
    fleet.beat(5);
    expect(fleet.watch.faults().medianMs).toBeDefined();
    fleet.mono += 600_001;
    expect(fleet.watch.faults()).toEqual({ peers: new Map() });
  });
});

describe("ClockTelemetry", () => {
  test("logs each change once, after two checks agree, and sets the metrics", () => {
    const fleet = new Fleet(3);
    const { logger, lines: told } = recordingLogger((_, message) => message.split(":")[0] ?? "");
    const counts: object[] = [];
    const telemetry = new ClockTelemetry({
      clocks: fleet.watch,
      logger,
      problems: new OwnProblems(logger),
      metrics: { clockOffset: { set: () => {} } as never, clockFaults: (now) => counts.push(now) },
    });
    const beats = (times: number): void => {
      for (let i = 0; i < times; i += 1) {
        fleet.beat();
        telemetry.check();
      }
    };
    beats(5);
    fleet.wallMs += HOUR_MS;
    beats(5);
    fleet.wallMs -= HOUR_MS;
    beats(5);
    fleet.peersMs[2] = HOUR_MS;
    beats(5);
    expect(told).toEqual([
      "This node's clock is wrong",
      "This host's problem is over",
      "all clocks are correct again",
      "clocks of other nodes are wrong",
    ]);
    expect(counts.at(-1)).toEqual({ own: 0, fleet: 0, peer: 1 });
  });

  test.each([
    ["own", "It is about 1 min 30 s behind most others.", { own: 1, fleet: 0, peer: 0 }],
    ["fleet", "the clocks of most other nodes changed together", { own: 0, fleet: 1, peer: 0 }],
  ] as const)("reports peers that are 90 s ahead if the wrong clock is %s", (whose, message, expectedCounts) => {
    const reported: unknown[] = [];
    const log = (_: object, text: string): void => void reported.push(text);
    const telemetry = new ClockTelemetry({
      clocks: { faults: () => ({ whose, medianMs: 90_000, peers: new Map() }) },
      logger: { error: log } as never,
      problems: new OwnProblems({ error: log, info: log }),
      metrics: {
        clockOffset: { set: (seconds: number) => reported.push(seconds) } as never,
        clockFaults: (counts) => reported.push(counts),
      },
    });
    telemetry.check();
    telemetry.check();
    expect(reported).toEqual([90, expectedCounts, expect.stringContaining(message)]);
  });
});
