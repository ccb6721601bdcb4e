/** The estimates must match Serf's own arithmetic, and be absent if the coordinates are unusable. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import type { Member, NodeCoordinate } from "../../../../src/agents/consul/api.js";
import {
  isInitialCoordinate,
  toRecordCoordinate,
  coordinateDistanceUs,
} from "../../../../src/beacon/quality/coordinate.js";
import { estimateRttUs, readCoordinate, readLatencyEstimate } from "../../../../src/sidecar/measure/coordinates.js";

type Coordinate = Omit<NodeCoordinate, "node">;
const vectors = JSON.parse(readFileSync(join(projectRoot(), "test/vectors/serf-coordinates.json"), "utf8")) as {
  cases: { a: Coordinate; b: Coordinate; rttNs: number }[];
};

const seconds = fc.double({ min: -1, max: 1, noNaN: true });
const coordinate = fc.record({
  vector: fc.array(seconds, { minLength: 8, maxLength: 8 }),
  error: fc.double({ min: 0, max: 1.49, noNaN: true }),
  adjustment: seconds,
  height: fc.double({ min: 10e-6, max: 1, noNaN: true }),
});

/** Returns a coordinate on one axis, `ms` from the origin. */
function coordinateAt(ms: number, change: Partial<Coordinate> = {}): Coordinate {
  return { vector: [ms / 1000, 0, 0], error: 0.2, adjustment: 0, height: 0, ...change };
}
const INITIAL = coordinateAt(0, { error: 1.5, height: 10e-6 });
const alive = (...names: string[]): Member[] => names.map((name) => ({ name, address: "192.0.2.1", status: "alive" }));

describe("estimateRttUs", () => {
  test.each(vectors.cases.map((c, i) => ({ ...c, i })))(
    "matches Serf to the nanosecond in case $i",
    ({ a, b, rttNs }) => {
      expect(estimateRttUs(a, b)).toBe(rttNs / 1000);
    },
  );

  test("is finite, non-negative and symmetric to the nanosecond for any coordinates", async () => {
    await fc.assert(
      fc.property(coordinate, coordinate, (a, b) => {
        const rttUs = estimateRttUs(a, b);
        // Serf adds the heights in argument order, so the sum's last digit and its truncation can differ.
        expect(Math.abs((rttUs ?? Number.NaN) - (estimateRttUs(b, a) ?? Number.NaN))).toBeLessThan(0.0015);
        expect(rttUs).toBeGreaterThanOrEqual(0);
        expect(Number.isFinite(rttUs)).toBe(true);
      }),
    );
  });

  test.each<[string, Coordinate, Coordinate, number | undefined]>([
    ["distance", coordinateAt(0), coordinateAt(10), 10_000],
    ["heights are added", coordinateAt(0, { height: 0.001 }), coordinateAt(10, { height: 0.002 }), 13_000],
    ["adjustments are added", coordinateAt(0, { adjustment: -0.001 }), coordinateAt(10, { adjustment: -0.002 }), 7_000],
    [
      "adjustments that leave nothing are left out",
      coordinateAt(0, { adjustment: -0.005 }),
      coordinateAt(10, { adjustment: -0.005 }),
      10_000,
    ],
    ["adjustments below zero are left out", coordinateAt(0, { adjustment: -1 }), coordinateAt(10), 10_000],
    [
      "nanoseconds are cut, not rounded",
      coordinateAt(0, { vector: [0, 0, 0] }),
      coordinateAt(0, { vector: [1.9999e-9, 0, 0] }),
      0.001,
    ],
    ["a coordinate that has seen nothing", INITIAL, coordinateAt(10), undefined],
    ["the other one has seen nothing", coordinateAt(10), INITIAL, undefined],
    ["at the origin but with an error below the first", coordinateAt(0), coordinateAt(10), 10_000],
    ["a high error away from the origin", coordinateAt(5, { error: 1.5 }), coordinateAt(10), 5_000],
    ["other dimensions", coordinateAt(0), coordinateAt(10, { vector: [0.01, 0] }), undefined],
    ["no dimensions", coordinateAt(0, { vector: [] }), coordinateAt(0, { vector: [] }), undefined],
    ["NaN in a vector", coordinateAt(0), coordinateAt(10, { vector: [Number.NaN, 0, 0] }), undefined],
    ["an infinite height", coordinateAt(0), coordinateAt(10, { height: Infinity }), undefined],
    ["a NaN adjustment", coordinateAt(0), coordinateAt(10, { adjustment: Number.NaN }), undefined],
    ["a NaN error", coordinateAt(0, { error: Number.NaN }), coordinateAt(10), undefined],
    [
      "finite, but the distance is not",
      coordinateAt(0, { vector: [1e200, 0, 0] }),
      coordinateAt(0, { vector: [-1e200, 0, 0] }),
      undefined,
    ],
    ["a negative length", coordinateAt(0, { height: -1 }), coordinateAt(10), undefined],
  ])("%s", (_, a, b, rttUs) => {
    if (rttUs === undefined) expect(estimateRttUs(a, b)).toBeUndefined();
    else expect(estimateRttUs(a, b)).toBeCloseTo(rttUs, 3);
  });
});

describe("isInitialCoordinate", () => {
  test("is true only at the origin with Serf's initial error", () => {
    expect(isInitialCoordinate(INITIAL)).toBe(true);
    expect(isInitialCoordinate(coordinateAt(0, { error: 1.4999 }))).toBe(false);
    expect(isInitialCoordinate(coordinateAt(1, { error: 1.5 }))).toBe(false);
  });
});

describe("toRecordCoordinate", () => {
  test("gives the same estimate as the original coordinate, apart from rounding", async () => {
    await fc.assert(
      fc.property(coordinate, coordinate, (a, b) => {
        const [signedA, signedB] = [toRecordCoordinate(a), toRecordCoordinate(b)];
        const rttUs =
          signedA === undefined || signedB === undefined ? undefined : coordinateDistanceUs(signedA, signedB);
        // If the adjustments cancel almost the whole distance, rounding decides whether they apply.
        const adjustedS =
          Math.hypot(...a.vector.map((x, i) => x - (b.vector[i] ?? 0))) +
          a.height +
          b.height +
          a.adjustment +
          b.adjustment;
        fc.pre(Math.abs(adjustedS) > 1e-8);
        expect(Math.abs((rttUs ?? Number.NaN) - (estimateRttUs(a, b) ?? Number.NaN))).toBeLessThan(0.01);
      }),
    );
  });

  test("drops an initial or non-finite coordinate, which gives no estimate", () => {
    expect(toRecordCoordinate(INITIAL)).toBeUndefined();
    expect(toRecordCoordinate(coordinateAt(1, { height: Number.NaN }))).toBeUndefined();
    const initial = { vectorNs: [0, 0, 0], adjustmentNs: 0, heightNs: 10_000, errorRatio: 1.5 };
    const other = { vectorNs: [10_000_000, 0, 0], adjustmentNs: 0, heightNs: 0, errorRatio: 0.2 };
    expect(coordinateDistanceUs(initial, other)).toBeUndefined();
    expect(coordinateDistanceUs({ ...other, vectorNs: [0, 0, 0] }, other)).toBe(10_000);
    expect(coordinateDistanceUs({ ...other, vectorNs: [0] }, other)).toBeUndefined();
  });
});

describe("readLatencyEstimate", () => {
  const own = { node: "me", ...coordinateAt(0.001) };
  const peer = (node: string, ms: number, change?: Partial<Coordinate>): NodeCoordinate => ({
    node,
    ...coordinateAt(ms + 0.001, change),
  });
  /** Reads the estimate from a fake Consul with these coordinates. */
  async function estimate(coordinates: readonly NodeCoordinate[], members: readonly Member[], random = Math.random) {
    const asked: string[] = [];
    const consul = {
      coordinate: async (node: string) => (asked.push(node), coordinates.find((c) => c.node === node) ?? null),
      members: async () => [...members],
    };
    const read = await readCoordinate(consul, "me");
    return { asked, ...(read.value === undefined ? read : await readLatencyEstimate(consul, read.value, random)) };
  }

  test("returns the median over the peers", async () => {
    const three = [own, peer("a", 1), peer("b", 50), peer("c", 3)];
    expect(await estimate(three, alive("me", "a", "b", "c"))).toMatchObject({ value: { rttUs: 3_000, peers: 3 } });
    expect(await estimate(three, alive("me", "a", "c"))).toMatchObject({ value: { rttUs: 2_000, peers: 2 } });
  });

  test.each(["failed", "left", "leaving", "none"] as const)(
    "ignores a peer that is %s, although it has a coordinate",
    async (status) => {
      const members: Member[] = [...alive("me", "a"), { name: "b", address: "192.0.2.2", status }];
      expect(await estimate([own, peer("a", 1), peer("b", 50)], members)).toMatchObject({
        value: { rttUs: 1_000, peers: 1 },
      });
    },
  );

  test("ignores coordinates that are initial, not finite, or of another dimension", async () => {
    const peers = [
      peer("a", 7),
      { node: "b", ...INITIAL },
      peer("c", 1, { vector: [1] }),
      peer("d", 1, { height: Number.NaN }),
    ];
    expect(await estimate([own, ...peers], alive("a", "b", "c", "d"))).toMatchObject({
      value: { rttUs: 7_000, peers: 1 },
    });
  });

  test.each<[string, NodeCoordinate[], string]>([
    ["no coordinate of its own", [peer("a", 1)], "own-coordinate-missing"],
    ["an initial one", [{ node: "me", ...INITIAL }, peer("a", 1)], "own-coordinate-initial"],
    ["one that is not finite", [{ ...own, adjustment: Number.NaN }, peer("a", 1)], "own-coordinate-invalid"],
    ["one that is hours away", [{ ...own, vector: [0, -20_000, 0] }, peer("a", 1)], "own-coordinate-invalid"],
    ["only a peer that is an hour away", [own, peer("a", 1, { height: 4_000 })], "no-peer-coordinate"],
    ["nobody else", [own], "no-peer-coordinate"],
    ["only peers that say nothing", [own, { node: "a", ...INITIAL }], "no-peer-coordinate"],
  ])("is unmeasured with %s", async (_, coordinates, reason) => {
    expect(await estimate(coordinates, alive("me", "a"))).toMatchObject({ value: undefined, reason });
  });

  test("samples a few members of a large cluster, and different ones each time", async () => {
    const names = Array.from({ length: 1_000 }, (_, i) => `n${String(i)}`);
    const coordinates = [own, ...names.map((name) => peer(name, 5))];
    const [first, second] = [
      await estimate(coordinates, alive("me", ...names)),
      await estimate(coordinates, alive("me", ...names)),
    ];
    expect(first).toMatchObject({ value: { rttUs: 5_000, peers: 8 } });
    expect(first.asked).toHaveLength(9);
    expect(second.asked).not.toEqual(first.asked);
  });

  test("returns a value between the nearest and the farthest peer", async () => {
    const distances = fc.array(fc.integer({ min: 1, max: 1_000 }), { minLength: 1, maxLength: 8 });
    await fc.assert(
      fc.property(distances, async (ms) => {
        const peers = ms.map((distance, i) => peer(`p${String(i)}`, distance));
        const { value } = await estimate([own, ...peers], alive(...peers.map((p) => p.node)));
        expect(value?.peers).toBe(ms.length);
        expect(value?.rttUs).toBeGreaterThanOrEqual(Math.min(...ms) * 1000);
        expect(value?.rttUs).toBeLessThanOrEqual(Math.max(...ms) * 1000);
      }),
    );
  });
});
