/** Tests a node's measured bandwidth, and what colluding nodes can do to it. */
import {
  capacityOf,
  ownCapacityOf,
  lastTestOf,
  TEST_RETENTION_MS,
  withCapacities,
} from "../../../../src/beacon/quality/capacity.js";
import type { BandwidthTest, NodeState } from "../../../../src/beacon/records/record.js";
import { TestSchedule } from "../../../../src/features/bandwidth/schedule.js";
import { seededRandom } from "../../../harness/seeded-random.js";
import { linkedView } from "../../../harness/links.js";
import { NOW_MS } from "../../../harness/records.js";
import { sampled, sampledCount } from "../../../harness/sampling.js";

type Tested = Pick<NodeState, "node" | "issuedAtMs" | "bandwidthTests">;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

const bandwidthTest = (id: number, peer: string, more: Partial<BandwidthTest>): BandwidthTest => ({
  id,
  peer,
  endedAtMs: NOW_MS - HOUR_MS,
  isSteady: true,
  hasSent: false,
  ...more,
});
const node = (name: string, ...bandwidthTests: BandwidthTest[]): Tested => ({
  node: name,
  issuedAtMs: NOW_MS,
  bandwidthTests,
});
/** Returns a subject and its testers, with one test per tester that both ends signed with the same rate. */
function measured(...kbits: (number | undefined)[]): [Tested, Tested[]] {
  const testers = kbits.map((kbit, i) =>
    node(`t${String(i)}`, bandwidthTest(i, "s", kbit === undefined ? {} : { kbit })),
  );
  return [
    node(
      "s",
      ...kbits.flatMap((kbit, i) =>
        kbit === undefined ? [] : [bandwidthTest(i, `t${String(i)}`, { kbit, hasSent: true })],
      ),
    ),
    testers,
  ];
}

describe("lastTestOf", () => {
  test("is agreed if both ends signed the same rate, and otherwise disputed, unconfirmed or refused", () => {
    const tester = node("t", bandwidthTest(1, "s", { kbit: 940_000 }));
    const sent = (kbit: number) => node("s", bandwidthTest(1, "t", { kbit, hasSent: true }));
    expect(lastTestOf(sent(940_000), tester)).toMatchObject({ state: "agreed", kbit: 940_000 });
    expect(lastTestOf(sent(300_000), tester)).toMatchObject({ state: "disputed", kbit: 300_000 });
    expect(lastTestOf(sent(2_000_000), tester)).toMatchObject({ state: "disputed", kbit: 940_000 });
    const byOthers = node("s", bandwidthTest(7, "other", { kbit: 940_000, hasSent: true }));
    expect(lastTestOf(byOthers, tester)).toMatchObject({ state: "unconfirmed", kbit: 940_000 });
    expect(lastTestOf(byOthers, node("t", bandwidthTest(1, "s", {})))).toMatchObject({ state: "refused" });
    expect(lastTestOf(byOthers, node("t"))).toBeUndefined();
  });

  test("returns nothing for a node that never signed a test as the sender", () => {
    const testers = [node("t", bandwidthTest(1, "s", {})), node("u", bandwidthTest(2, "s", { kbit: 940_000 }))];
    for (const subject of [node("s"), node("s", bandwidthTest(3, "t", { kbit: 940_000 }))]) {
      // The second subject has tested others, which does not count.
      expect(testers.map((tester) => lastTestOf(subject, tester))).toEqual([undefined, undefined]);
      expect(capacityOf(subject, testers)).toBeUndefined();
    }
  });

  test("uses the newest test that both ends signed, and ignores tests older than a week", () => {
    const tester = node(
      "t",
      bandwidthTest(1, "s", { kbit: 100, endedAtMs: NOW_MS - 2 * HOUR_MS }),
      bandwidthTest(2, "s", { kbit: 200 }),
      bandwidthTest(3, "s", { kbit: 300 }),
    );
    const subject = node(
      "s",
      bandwidthTest(1, "t", { kbit: 100, hasSent: true }),
      bandwidthTest(2, "t", { kbit: 200, hasSent: true }),
    );
    expect(lastTestOf(subject, tester)).toMatchObject({ state: "agreed", kbit: 200 });
    expect(lastTestOf(subject, { ...tester, issuedAtMs: NOW_MS + TEST_RETENTION_MS })).toBeUndefined();
    // This state was signed before the test took place.
    expect(lastTestOf(subject, { ...tester, issuedAtMs: NOW_MS - DAY_MS })).toBeUndefined();
  });
});

describe("capacityOf", () => {
  test("returns the rate that one tester, both of two, or more than a third of the testers measured", () => {
    const capacity = (...kbits: (number | undefined)[]) => capacityOf(...measured(...kbits))?.kbit;
    expect(capacity()).toBeUndefined();
    expect(capacity(940)).toBe(940);
    expect(capacity(940, 100)).toBe(100);
    expect(capacity(940, 940, 100)).toBe(940);
    expect(capacity(9_000, 100, 100)).toBe(100);
    expect(capacity(9_000, 9_000, 100, 100, 100, 100)).toBe(100);
    expect(capacity(9_000, undefined, undefined)).toBeUndefined(); // The node allowed only its accomplice to test it.
  });

  test("can be computed by a node from its own copies of the tests", () => {
    const [subject] = measured(940, 935, 100);
    expect(ownCapacityOf(subject)).toEqual({ kbit: 935, isAtLeast: false, testers: 3 });
    // The node's tests of others do not count.
    expect(ownCapacityOf(node("s", bandwidthTest(1, "t", { kbit: 940 })))).toBeUndefined();
  });

  test("marks the result as a lower bound if the rate was not steady or another tester measured more", () => {
    expect(capacityOf(...measured(940, 935, 100))).toEqual({ kbit: 935, isAtLeast: false, testers: 3 });
    expect(capacityOf(...measured(940, 310, 300))).toEqual({ kbit: 310, isAtLeast: true, testers: 3 });
    const [subject] = measured(940);
    expect(capacityOf(subject, [node("t0", bandwidthTest(0, "s", { kbit: 940, isSteady: false }))])).toEqual({
      kbit: 940,
      isAtLeast: true,
      testers: 1,
    });
  });
});

describe("withCapacities", () => {
  test("uses only trusted nodes' tests and discards an earlier capacity", () => {
    const tests = (name: string, of: BandwidthTest) => ({ node: name, bandwidthTests: [of] });
    const subject = linkedView(1, [], tests("s", bandwidthTest(1, "t", { kbit: 940_000, hasSent: true })));
    const tester = linkedView(2, [], tests("t", bandwidthTest(1, "s", { kbit: 940_000 })));
    expect(withCapacities([subject, tester]).map(({ capacity }) => capacity?.kbit)).toEqual([940_000, undefined]);
    expect(
      withCapacities([
        { ...subject, capacity: { kbit: 1, isAtLeast: false, testers: 9 } },
        { ...tester, trust: "pin-conflict" },
      ])[0],
    ).not.toHaveProperty("capacity");
  });
});

/**
 * Simulates a week of scheduled tests, and returns the share of colluders whose capacity is too high. Colluders refuse
 * all honest testers and confirm ten times the true rate for each other.
 */
function inflatedShare(nodes: number, colluders: number, seed: number): number {
  const TRUE_KBIT = 100_000;
  const names = Array.from({ length: nodes }, (_, i) => `n${String(i)}`);
  const isColluder = (name: string) => Number(name.slice(1)) < colluders;
  const tests = new Map(names.map((name) => [name, [] as BandwidthTest[]]));
  let id = 0;
  names.forEach((tester, i) => {
    const others = names.filter((name) => name !== tester);
    const schedule = new TestSchedule(seededRandom(seed * 1_000 + i));
    const tried = isColluder(tester) ? others.filter(isColluder) : [];
    for (let nowMs = NOW_MS - 7 * DAY_MS; !isColluder(tester) && nowMs < NOW_MS; nowMs += HOUR_MS) {
      for (
        let next = schedule.pickDuePeer(others, nowMs);
        next !== undefined;
        next = schedule.pickDuePeer(others, nowMs)
      ) {
        schedule.scheduleNextTest(next, others, nowMs);
        tried.push(next);
      }
    }
    for (const subject of new Set(tried)) {
      const kbit = isColluder(tester) ? 10 * TRUE_KBIT : isColluder(subject) ? undefined : TRUE_KBIT;
      const one = bandwidthTest((id += 1), subject, kbit === undefined ? {} : { kbit });
      tests.get(tester)?.push(one);
      if (kbit !== undefined) tests.get(subject)?.push({ ...one, peer: tester, hasSent: true });
    }
  });
  const states = names.map((name) => node(name, ...(tests.get(name) ?? [])));
  const capacity = (name: string) =>
    capacityOf(states.find((state) => state.node === name) as Tested, states)?.kbit ?? 0;
  expect(
    names
      .filter((name) => !isColluder(name))
      .map(capacity)
      .every((kbit) => kbit === TRUE_KBIT),
  ).toBe(true);
  return names.filter((name) => isColluder(name) && capacity(name) > TRUE_KBIT).length / colluders;
}

describe("capacityOf: collusion", () => {
  test("resists a quarter of colluders in a small cluster, and five in a large one", () => {
    const seeds = sampledCount(5);
    for (let seed = 1; seed <= seeds; seed += 1) {
      expect(inflatedShare(5, 1, seed)).toBe(0);
      expect(inflatedShare(9, 2, seed)).toBe(0);
      expect(inflatedShare(20, 5, seed)).toBe(0);
      expect(inflatedShare(100, 5, seed)).toBe(0);
    }
    expect(inflatedShare(100, 40, 1)).toBe(1); // With this many colluders the attack succeeds.
  });
});

describe("TestSchedule", () => {
  test("tests each node about three times a day, and a new node three times within minutes, in any cluster size", () => {
    for (const nodes of sampled([30, 4, 100], 3)) {
      const others = Array.from({ length: nodes - 1 }, (_, i) => `n${String(i)}`);
      const schedules = others.map((_, i) => new TestSchedule(seededRandom(i + 1)));
      let first = 0;
      let later = 0;
      for (const schedule of schedules) {
        for (let minute = 0; minute < 8 * 1_440; minute += 2) {
          const due = schedule.pickDuePeer(others, minute * 60_000);
          if (due === undefined) continue;
          schedule.scheduleNextTest(due, others, minute * 60_000);
          if (minute <= 8) first += 1;
          if (minute > 1_440) later += 1;
        }
      }
      // On average a node is tested as often as it tests others.
      expect(first / schedules.length).toBeGreaterThan(2);
      expect(later / schedules.length / 7).toBeGreaterThan(1.5);
      expect(later / schedules.length / 7).toBeLessThan(4.5);
    }
  });

  test("retries a node that refuses soon, then hourly, and gives up after a day", () => {
    const schedule = new TestSchedule(() => 0.5);
    const tries: number[] = [];
    for (let nowMs = 0; nowMs < 3 * DAY_MS; nowMs += 10_000) {
      if (schedule.pickDuePeer(["s"], nowMs) === undefined) continue;
      tries.push(nowMs);
      if (schedule.scheduleRetry("s", ["s"], nowMs) >= DAY_MS) break;
    }
    expect((tries[1] ?? 0) - (tries[0] ?? 0)).toBeLessThan(120_000);
    expect(tries.length).toBeLessThan(40);
    expect((tries.at(-1) ?? 0) - (tries[0] ?? 0)).toBeGreaterThanOrEqual(DAY_MS);
  });
});
