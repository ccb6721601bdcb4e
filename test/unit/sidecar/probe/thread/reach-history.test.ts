import type { ProbeSample } from "../../../../../src/beacon/quality/statistics.js";
import { DEFAULT_PROBE_SETTINGS, type ProbeTarget } from "../../../../../src/sidecar/probe/probe-settings.js";
import { ReachHistory } from "../../../../../src/sidecar/probe/thread/reach-history.js";
import { Reflector } from "../../../../../src/sidecar/probe/stamp/reflector.js";
import { SessionSender } from "../../../../../src/sidecar/probe/stamp/session-sender.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { ManualProbeClock } from "../../../../harness/probe-clock.js";

const target = (id: string, octet: number): ProbeTarget => ({
  id,
  address: `192.0.2.${String(octet)}`,
  port: 8862,
  reflector: "stateful",
});

/**
 * Connects a real sender to a real reflector. Addresses in `dead` do not reply, and `restart` replaces the reflector.
 */
function probing(targets: readonly ProbeTarget[], dead = new Set<string>()) {
  const clock = new ManualProbeClock();
  const history = new ReachHistory();
  let reflector: Reflector;
  const restart = (): void => {
    reflector = new Reflector(DEFAULT_PROBE_SETTINGS.reflector, clock);
    reflector.setSenders([{ id: "self", address: "192.0.2.100" }]);
  };
  restart();
  const sender = new SessionSender(DEFAULT_PROBE_SETTINGS, {
    clock,
    timers: clock,
    random: seededRandom(1),
    send: (packet, to) => {
      if (dead.has(to.address)) return undefined;
      const answer = reflector.reflect(packet, { address: "192.0.2.100", port: 5_000 }, clock.monotonicNs());
      if (answer.ok) clock.after(2, () => sender.receive(answer.reply, to, clock.monotonicNs()));
      return undefined;
    },
    onSample: ({ id }, sample) => history.add([{ id, sample }]),
  });
  sender.setTargets(targets);
  sender.start();
  const nowMs = (): number => Number(clock.unixNsAt(clock.monotonicNs()) / 1_000_000n);
  return { clock, history, nowMs, restart };
}

describe("ReachHistory", () => {
  test("marks a peer unresponsive from its first lost probe on, and clears that when it replies", () => {
    const dead = new Set<string>();
    const { clock, history, nowMs } = probing([target("a", 1), target("b", 2)], dead);
    clock.advance(10_000);
    expect([...history.list().values()]).toEqual([
      { answeredAtMs: expect.any(Number) },
      { answeredAtMs: expect.any(Number) },
    ]);
    const diedMs = nowMs();
    dead.add("192.0.2.2");
    clock.advance(7_000);
    const silent = history.list().get("b");
    expect((silent?.silentSinceMs ?? 0) - diedMs).toBeGreaterThanOrEqual(0);
    expect((silent?.silentSinceMs ?? Infinity) - diedMs).toBeLessThanOrEqual(1_000);
    expect(silent?.answeredAtMs).toBeLessThan(diedMs);
    expect(history.list().get("a")).toEqual({ answeredAtMs: expect.any(Number) });
    clock.advance(60_000);
    expect(history.list().get("b")).toEqual(silent); // The start time stays the same, however long the outage lasts.
    dead.clear();
    clock.advance(3_000);
    expect(history.list().get("b")).toEqual({ answeredAtMs: expect.any(Number) });
  });

  test("does not take a duplicate reply as a sign of life", () => {
    const dead = new Set<string>();
    const { clock, history, nowMs } = probing([target("a", 1)], dead);
    clock.advance(5_000);
    dead.add("192.0.2.1");
    for (let i = 0; i < 10; i++) {
      clock.advance(1_000);
      history.add([{ id: "a", sample: { outcome: "duplicate", sentAtMs: nowMs() } as ProbeSample }]);
    }
    expect(history.list().get("a")).toMatchObject({ silentSinceMs: expect.any(Number) });
  });

  test("marks a peer that never replied as unresponsive, and forgets a peer that is not probed", () => {
    const { clock, history } = probing([target("a", 1), target("b", 2)], new Set(["192.0.2.1"]));
    clock.advance(1_500);
    expect(history.list().get("a")).toEqual({}); // One lost probe is not enough.
    clock.advance(8_000);
    expect(history.list().get("a")).toEqual({ silentSinceMs: expect.any(Number) });
    history.retainTargets(new Set(["b"]));
    expect([...history.list().keys()]).toEqual(["b"]);
  });

  test("drops the probes lost during a peer's restart, and keeps those that the network lost", () => {
    const dead = new Set<string>();
    const { clock, history, restart } = probing([target("a", 1)], dead);
    const lost = () => history.probes("a").filter(({ outcome }) => outcome === "lost").length;
    const silence = (forMs: number): void => {
      dead.add("192.0.2.1");
      clock.advance(forMs);
      dead.clear();
    };
    clock.advance(10_000);
    for (const forMs of [3_000, 5_000]) {
      silence(forMs);
      expect(lost()).toBeGreaterThan(1);
      restart();
      clock.advance(10_000);
      expect(lost()).toBe(0);
    }
    silence(4_000);
    clock.advance(10_000);
    expect(lost()).toBeGreaterThan(2);
  });
});

describe("ReachHistory.setOtherFlow", () => {
  test("keeps a peer from being silent for as long as another flow works", () => {
    const history = new ReachHistory();
    const loseUntil = (from: number, to: number): void => {
      for (let sequence = from; sequence < to; sequence += 1)
        history.add([{ id: "b", sample: { outcome: "lost", sequence, sentAtMs: sequence * 1_000 } }]);
    };
    loseUntil(1, 10);
    history.setOtherFlow("b", undefined);
    expect(history.of("b")).toEqual({ silentSinceMs: 1_000 });
    history.setOtherFlow("b", 7_500);
    expect(history.of("b")).toEqual({ answeredAtMs: 7_500 });
    loseUntil(10, 15);
    history.setOtherFlow("b", 7_500);
    expect(history.of("b")).toEqual({ silentSinceMs: 1_000 });
  });
});
