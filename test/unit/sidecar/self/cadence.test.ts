import * as fc from "fast-check";
import {
  computeCadence,
  CLUSTER_WRITES_PER_S,
  DEFAULT_LIMITS,
  IDLE_WRITES_PER_S,
} from "../../../../src/sidecar/self/cadence.js";
import { TokenBucket } from "../../../../src/runtime/limits/token-bucket.js";

const SEALED = 170;

describe("computeCadence", () => {
  test("lets invented members slow only the events, and only logarithmically", () => {
    const { eventMs, ...planes } = computeCadence(3, SEALED);
    for (const members of [1_000, 1_000_000]) {
      const { eventMs: slowed, ...same } = computeCadence(3, SEALED, DEFAULT_LIMITS, members);
      expect(same).toEqual(planes);
      expect(slowed).toBeLessThanOrEqual(2 * (eventMs ?? 0));
    }
  });

  test("gives three nodes an event on every tick, a write every 100 s and a validity of 300 s", () => {
    expect(computeCadence(3, SEALED)).toMatchObject({
      publishIntervalMs: 100_000,
      validityMs: 300_000,
      eventMs: 5_000,
      writesPerS: 1,
    });
  });

  // Events use a quarter of the gossip capacity, so these periods are four times those at full capacity (300 B each).
  test.each([
    [10, 5.3],
    [50, 26.7],
    [100, 80],
  ])("%i nodes: an event every %d s", (members, seconds) => {
    expect((computeCadence(members, SEALED).eventMs ?? 0) / 1_000).toBeCloseTo(seconds, 0);
  });

  test("turns events off when their interval exceeds the publish interval", () => {
    expect(computeCadence(100, SEALED).eventMs).not.toBeNull();
    expect(computeCadence(1_000, SEALED).eventMs).toBeNull();
  });

  test("raises a short publish interval only in a cluster that waits for the catalog window", () => {
    const limits = { ...DEFAULT_LIMITS, publishIntervalMinMs: 1_000, validityMinMs: 3_000 };
    expect([5, 6].map((sidecars) => computeCadence(sidecars, SEALED, limits))).toMatchObject([
      { hasCatalogWindow: false, publishIntervalMs: 1_000, validityMs: 3_000 },
      { hasCatalogWindow: true, publishIntervalMs: 20_000, validityMs: 60_000 },
    ]);
  });

  test("gives 10,000 nodes a write every 1,250 s, valid for three intervals", () => {
    expect(computeCadence(10_000, SEALED)).toMatchObject({ publishIntervalMs: 1_250_000, validityMs: 3_750_000 });
  });

  test("keeps the write budget and a validity of three intervals for any cluster size", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 200_000 }), fc.integer({ min: 104, max: 350 }), (members, bytes) => {
        const n = Math.max(1, members);
        const { publishIntervalMs, validityMs, eventMs, writesPerS, writeBurst } = computeCadence(members, bytes);
        const idleWritesPerS = 2_000 / publishIntervalMs;
        expect(idleWritesPerS).toBeLessThanOrEqual(
          Math.min(IDLE_WRITES_PER_S, CLUSTER_WRITES_PER_S / 2 / n) * (1 + 1e-9),
        );
        expect(writesPerS * n).toBeLessThanOrEqual(Math.max(CLUSTER_WRITES_PER_S, n <= 32 ? n : 0));
        expect(writeBurst).toBeLessThanOrEqual(3);
        expect(validityMs).toBeGreaterThanOrEqual(Math.max(300_000, 3 * publishIntervalMs));
        expect(validityMs % 1_000).toBe(0);
        if (eventMs !== null) {
          expect(eventMs).toBeGreaterThanOrEqual(DEFAULT_LIMITS.measureIntervalMs);
          expect(eventMs).toBeLessThanOrEqual(publishIntervalMs);
        }
      }),
    );
  });
});

describe("TokenBucket", () => {
  test("allows its burst at once, then its rate, and at most the burst after a pause", () => {
    const bucket = new TokenBucket(0.5, 2);
    expect([bucket.tryTake(0), bucket.tryTake(0), bucket.tryTake(0)]).toEqual([true, true, false]);
    expect(bucket.tryTake(1_999)).toBe(false);
    expect(bucket.tryTake(2_000)).toBe(true);
    const later = [bucket.tryTake(1e9), bucket.tryTake(1e9), bucket.tryTake(1e9)];
    expect(later).toEqual([true, true, false]);
  });

  test("never allows more than burst + rate × time", async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0, max: 5_000 }), { maxLength: 300 }), (gapsMs) => {
        const bucket = new TokenBucket(0.1, 2);
        let nowMs = 0;
        let taken = 0;
        for (const gap of gapsMs) {
          nowMs += gap;
          if (bucket.tryTake(nowMs)) taken += 1;
        }
        expect(taken).toBeLessThanOrEqual(2 + (0.1 * nowMs) / 1_000 + 1e-6);
      }),
    );
  });
});
