import { DAY_MS, HOUR_MS } from "../../../../src/base/text/time-text.js";
import type { LinkView } from "../../../../src/beacon/quality/links.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import type { ObservedNetwork } from "../../../../src/features/incidents/observer.js";
import { dayKey, stepsOf, verifyDay } from "../../../../src/features/zone-history/day.js";
import { Recorder } from "../../../../src/features/zone-history/recorder.js";
import { STEP_MS } from "../../../../src/features/zone-history/step.js";
import { KvStore } from "../../../harness/kv-store.js";
import { linkReportAbout } from "../../../harness/links.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { sampled } from "../../../harness/sampling.js";
import { pairOf, signerOf, stepOf, storeSteps } from "../../../harness/zone-history.js";

const START_MS = Date.UTC(2026, 10, 1);
const REPORT = linkReportAbout(1, { sent: 300 });
const zoneName = (zone: number): string => `zone-${zone}`;

/** Has one link within each zone and between each pair. Zone 1 has two nodes, and each other zone has three. */
class Cluster {
  readonly clock = manualClock(START_MS + 130_000);
  readonly consul = new KvStore();
  latencyUs = (zone: number, peerZone: number): number => 100 * zone + peerZone;
  readonly #zones: number[];
  readonly #nodes: NodeView[];
  #recorder!: Recorder;

  constructor(zones: number) {
    this.#zones = Array.from({ length: zones }, (_, i) => i + 1);
    this.#nodes = this.#zones.flatMap((zone) =>
      ["a", "b", "c"]
        .slice(0, zone === 1 ? 2 : 3)
        .map((letter) => ({ name: letter + zone, trust: "pinned", presumedZone: zoneName(zone) }) as NodeView),
    );
    this.changeWriter(1);
  }

  changeWriter(number: number): void {
    this.#recorder = new Recorder({
      consul: this.consul,
      clock: this.clock,
      takeNetwork: () => this.#network(),
      signing: () => signerOf(number),
      publishIntervalMs: () => 100_000,
      probeIntervalMs: 1_000,
    });
  }

  round(): Promise<void> {
    return this.#recorder.round(new AbortController().signal);
  }

  /** Takes one round, 130 s after the end of each step. */
  async pass(steps: number): Promise<void> {
    for (let i = 0; i < steps; i += 1) {
      this.clock.ms += STEP_MS;
      await this.round();
    }
  }

  stepsOn(atMs: number) {
    const key = dayKey("dc1", atMs);
    const day = verifyDay(key, this.consul.entries.get(key)?.value ?? new Uint8Array());
    return day === undefined ? [] : stepsOf(day);
  }

  /** The reports are as old as a publish interval allows, so they cover exactly the last step. */
  #network(): ObservedNetwork {
    const atMs = this.clock.nowMs();
    const endMs = atMs - 130_000;
    const links = this.#zones.flatMap((zone) =>
      this.#zones.slice(zone - 1).map((peerZone) => {
        const us = this.latencyUs(zone, peerZone);
        const present = { lossRatio: 0, rtt: { p50Us: us, p95Us: us } };
        const report = { ...REPORT, startMs: endMs - STEP_MS, endMs, present };
        return { a: { name: `a${zone}` }, b: { name: `b${peerZone}` }, fromA: { report } } as LinkView;
      }),
    );
    return { atMs, nodes: this.#nodes, links, unresponsive: [] };
  }
}

const STEPS_PER_DAY = DAY_MS / STEP_MS;

describe("Recorder", () => {
  // The month signs over 9,000 documents of up to 305 kB, so `npm test` plays only the first case.
  test.each(sampled([4, 33], 2))(
    "keeps the 12 largest zones within its limits for %i days, while the writer changes",
    async (days) => {
      const cluster = new Cluster(13);
      const { consul, clock } = cluster;
      let mostBytes = 0;
      consul.afterWrite = () => {
        mostBytes = Math.max(
          mostBytes,
          [...consul.entries.values()].reduce((sum, { value }) => sum + value.length, 0),
        );
      };
      const usual = cluster.latencyUs;
      const slowMs = START_MS + (days - 4) * DAY_MS + 14 * HOUR_MS;
      cluster.latencyUs = (zone, peerZone) =>
        zone === 2 && peerZone === 3 && clock.nowMs() === slowMs + STEP_MS + 130_000 ? 40_000 : usual(zone, peerZone);
      for (let writer = 1; writer <= days * 3; writer += 1) {
        await cluster.pass(STEPS_PER_DAY / 3);
        cluster.changeWriter(1 + (writer % 5));
        // The new writer finds the step that the last one has just stored.
        await cluster.round();
      }

      expect(consul.writes).toHaveLength(days * STEPS_PER_DAY);
      expect(mostBytes).toBeLessThan(2_000_000);
      const kept = Array.from({ length: Math.min(days, 31) }, (_, age) => START_MS + (days - 1 - age) * DAY_MS);
      expect(new Set(consul.entries.keys())).toEqual(new Set(kept.map((ms) => dayKey("dc1", ms))));
      for (const [age, dayMs] of kept.entries()) {
        const steps = cluster.stepsOn(dayMs);
        expect(steps.map(({ measuredParts, pairs }) => [measuredParts, pairs.length])).toEqual(
          Array.from({ length: age < 3 ? STEPS_PER_DAY : 24 }, () => [0xfff, 78]),
        );
        expect(steps[0]?.pairs.some(({ zone }) => zone === "zone-1")).toBe(false);
        expect(steps.at(-1)?.pairs.at(-2)).toMatchObject({
          zone: "zone-12",
          peerZone: "zone-13",
          latencyUs: { median: expect.closeTo(1_213, 0) },
        });
      }
      const [before, during] = cluster.stepsOn(slowMs).slice(13, 15);
      expect(before?.pairs[1]?.latencyUs?.worst).toBeCloseTo(203, 0);
      expect(during?.pairs[1]?.latencyUs).toEqual({ median: expect.closeTo(203, 0), worst: 40_000 });
    },
    300_000,
  );

  test("stores a step later if Consul fails", async () => {
    const cluster = new Cluster(2);
    const { kvPut } = KvStore.prototype;
    cluster.consul.kvPut = () => Promise.reject(new Error("no leader"));
    await expect(cluster.pass(1)).rejects.toThrow("no leader");
    cluster.consul.kvPut = kvPut;
    await cluster.pass(1);
    await cluster.round();
    expect(cluster.stepsOn(START_MS).map(({ sinceMs }) => sinceMs - START_MS)).toEqual([0, STEP_MS]);
  });

  test("does not sign the steps of an edited day again", async () => {
    const cluster = new Cluster(2);
    await cluster.pass(2);
    const key = dayKey("dc1", START_MS);
    const stored = Buffer.from(cluster.consul.entries.get(key)?.value ?? []).toString();
    await cluster.consul.kvPut(key, stored.replace("node-1", "node-2"));
    await cluster.pass(1);
    expect(cluster.stepsOn(START_MS).map(({ sinceMs }) => sinceMs - START_MS)).toEqual([2 * STEP_MS]);
  });

  test("deletes only the oldest day, also if its clock is a year ahead", async () => {
    const cluster = new Cluster(2);
    const earlier = Array.from({ length: 31 }, (_, age) => START_MS - age * DAY_MS);
    await storeSteps(
      cluster.consul,
      earlier.map((ms) => stepOf(ms, [pairOf("a", "b")])),
    );
    cluster.clock.ms += 365 * DAY_MS;
    await cluster.pass(50);
    expect(earlier.filter((ms) => cluster.stepsOn(ms).length === 0)).toEqual([START_MS - 30 * DAY_MS]);
  });
});
