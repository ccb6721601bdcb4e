/**
 * Simulates one node's month in steps of ten minutes, with the real observers, choice of peers, daily draw and reader.
 * Every observer is itself away for two hours in about every fifth day.
 */
import { isSampledObserver, observerSeeds } from "../../../../src/beacon/quality/draw.js";
import { reputationsOf } from "../../../../src/beacon/quality/reputation.js";
import { DAY_MS, HOUR_MS } from "../../../../src/base/text/time-text.js";
import type { Uptime } from "../../../../src/beacon/trust/node-view.js";
import { choosePeers } from "../../../../src/sidecar/probe/peers/choose-peers.js";
import { signedState, unsignedState } from "../../../harness/observers.js";
import { NOW_MS } from "../../../harness/records.js";
import { sampled } from "../../../harness/sampling.js";
import { seededRandom } from "../../../harness/seeded-random.js";
import { SimulatedObserver, SUBJECT } from "../../../harness/uptime-observer.js";

const STEP_MS = 600_000;

function simulate(size: number, days: number, isDeadIn: (hour: number) => boolean): Uptime | undefined {
  const members = Array.from({ length: size }, (_, i) => `node-${i + 1}`);
  const usable = new Map(members.map((name) => [name, undefined]));
  const seeds = Array.from({ length: days }, (_, day) => observerSeeds(Buffer.alloc(32), NOW_MS + day * DAY_MS));
  const draws = seeds.at(-1) ?? [];
  const random = seededRandom(size);
  const states = members.slice(1).map((self) => {
    const sampledOn = seeds.map(([seed]) => isSampledObserver(self, SUBJECT, seed, size));
    // The others sign nothing about the subject in the end, so they need not run.
    if (sampledOn.at(-1) !== true) return unsignedState(self);
    const observer = new SimulatedObserver(STEP_MS, 1);
    let isLinked = false;
    while (observer.elapsedMs < days * DAY_MS) {
      const hour = observer.elapsedMs / HOUR_MS;
      const isSampled = sampledOn[Math.floor(hour / 24)] === true;
      // The choice of peers is slow, and matters only when the subject dies.
      if (isDeadIn(hour) && !isDeadIn(hour - 1))
        isLinked = choosePeers({ self, members, seed: "dc1", epoch: 2 * hour }, usable).includes(SUBJECT);
      if (isDeadIn(hour)) observer.pass(HOUR_MS, { isSampled, status: "failed", probe: isLinked ? "silent" : "none" });
      else observer.pass(HOUR_MS, { isSampled, probe: isLinked ? "replies" : "none" });
      if (random() < 1 / 120) {
        observer.elapsedMs += 2 * HOUR_MS;
        observer.restart();
      }
    }
    return unsignedState(self, { uptimes: observer.log.reports(observer.nowMs) });
  });
  return reputationsOf([signedState(1, [], { draws }), ...states]).nodes.find(({ node }) => node === SUBJECT)?.uptime;
}

describe("uptime: a simulated month", () => {
  test.each(sampled([10, 4, 100, 300], 4))("of %d nodes, one that is dead an hour a day is within 0.001", (size) => {
    const { ratio = NaN, observedMs = NaN } = simulate(size, 32, (hour) => hour % 24 === 7) ?? {};
    expect(Math.abs(ratio - 23 / 24)).toBeLessThan(0.001);
    expect(observedMs).toBeGreaterThan(29 * DAY_MS);
    expect(observedMs).toBeLessThanOrEqual(30 * DAY_MS);
  });

  test.each(sampled([4, 10, 100], 3))("of %d nodes, a longer outage costs more", (size) => {
    const lengthsHours = [0, 1, 2, 24, 96];
    const ratios = lengthsHours.map((hours) => simulate(size, 5, (hour) => hour >= 5 && hour < 5 + hours)?.ratio ?? 0);
    expect(ratios[0]).toBe(1);
    expect(ratios).toEqual([...new Set(ratios)].sort((a, b) => b - a));
  });
});
