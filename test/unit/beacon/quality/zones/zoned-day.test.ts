/** Tests that equal nodes have equal figures, in their beacons and in a listing, while their peers keep changing. */
import { sampled, sampledCount } from "../../../../harness/sampling.js";
import {
  EPOCHS_PER_DAY,
  WITHIN_ZONE_US,
  ZonedDay,
  type ZonedNode,
  type ZoneLayout,
} from "../../../../harness/zoned-day.js";

const UNEQUAL = { ab: 500, ac: 1_400, bc: 2_200 };
type Case = ZoneLayout & { expectedUs: Record<string, number> };
const LARGE_CASES: Case[] = [
  { sizes: { a: 150, b: 147, c: 3 }, expectedUs: { a: 50, b: 50, c: 1_000 } },
  { sizes: { a: 150, b: 150 }, expectedUs: { a: 50, b: 50 } },
  { sizes: { a: 100, b: 100, c: 100 }, betweenUs: UNEQUAL, expectedUs: { a: 500, b: 500, c: 1_400 } },
];

/** Names each figure that is not within 20 % above the latency that is expected for the node's zone. */
function outliers(nodes: readonly ZonedNode[], expectedUs: Readonly<Record<string, number>>): string[] {
  return nodes.flatMap((node) => {
    const us = expectedUs[node.zone];
    if (us === undefined) return [];
    const nominal = { latencyUs: us, jitterUs: us / 10, zoneLatencyUs: WITHIN_ZONE_US };
    return (["signed", "listed"] as const).flatMap((source) =>
      (["latencyUs", "jitterUs", "zoneLatencyUs"] as const).flatMap((field) => {
        const ratio = (node[source][field] ?? 0) / nominal[field];
        return ratio >= 0.999 && ratio <= 1.2 ? [] : `${node.name} ${source} ${field} ${node[source][field]}`;
      }),
    );
  });
}

describe("a day of changing peers", () => {
  test.each<Case>([
    { sizes: { a: 15, b: 15 }, expectedUs: { a: 50, b: 50 } },
    { sizes: { a: 15, b: 14 }, expectedUs: { a: 50, b: 50 } },
    { sizes: { a: 20, b: 10 }, expectedUs: { a: 50, b: 1_000 } },
    { sizes: { a: 10, b: 10, c: 10 }, expectedUs: { a: 1_000, b: 1_000, c: 1_000 } },
    { sizes: { a: 10, b: 10, c: 10 }, betweenUs: UNEQUAL, expectedUs: { a: 500, b: 500, c: 1_400 } },
    { sizes: { a: 14, b: 14, c: 2, none: 1 }, expectedUs: { a: 50, b: 50, c: 1_000 } },
    ...sampled(LARGE_CASES, 3),
  ])(
    "keeps the nodes of each zone within 20 % of each other, with eight peers each: %j",
    async ({ expectedUs, ...layout }) => {
      const day = new ZonedDay(layout);
      const epochs = Math.max(...Object.values(layout.sizes)) < 100 ? EPOCHS_PER_DAY : sampledCount(EPOCHS_PER_DAY);
      for (let epoch = 0; epoch < epochs; epoch += 1) {
        const nodes = await day.nextEpoch();
        expect(outliers(nodes, expectedUs)).toEqual([]);
        expect(new Set(nodes.map(({ peers }) => peers.length))).toEqual(new Set([8]));
        expect(new Set(nodes.flatMap(({ peers }) => peers)).size).toBe(nodes.length);
      }
    },
    300_000,
  );

  test("shows a far node, and neither it nor a bad link changes another figure", async () => {
    const day = new ZonedDay({ sizes: { a: 10, b: 10, c: 10 }, betweenUs: UNEQUAL });
    day.extraUs = (...ends) => (ends.includes("b-1") || ends.sort().join() === "a-1,c-1" ? 40_000 : 0);
    for (let epoch = 0; epoch < EPOCHS_PER_DAY; epoch += 1) {
      const { far = [], others = [] } = Object.groupBy(await day.nextEpoch(), ({ name }) =>
        name === "b-1" ? "far" : "others",
      );
      expect(outliers(others, { a: 500, b: 500, c: 1_400 })).toEqual([]);
      const figures = far.flatMap(({ signed, listed }) => [signed, listed]);
      expect(
        Math.min(...figures.flatMap(({ latencyUs = 0, zoneLatencyUs = 0 }) => [latencyUs, zoneLatencyUs])),
      ).toBeGreaterThan(40_000);
    }
  });

  test.each([3, 4, 15])("changes no figure if one of two zones of %i nodes loses one", async (size) => {
    const day = new ZonedDay({ sizes: { a: size, b: size } });
    expect(outliers(await day.nextEpoch(), { a: 50, b: 50 })).toEqual([]);
    day.drain("b-1");
    expect(outliers(await day.nextEpoch(), { a: 50, b: 50 })).toEqual([]);
  });

  test("gives a zone's only node its latency to the other zone, and none within its own", async () => {
    const day = new ZonedDay({ sizes: { a: 2, b: 2 } });
    expect(outliers(await day.nextEpoch(), { a: 50, b: 50 })).toEqual([]);
    day.drain("b-1");
    const nodes = await day.nextEpoch();
    expect(outliers(nodes, { a: 50 })).toEqual([]);
    const { signed = {}, listed = {} } = nodes.at(-1) ?? {};
    for (const { latencyUs = 0, zoneLatencyUs } of [signed, listed])
      expect([Math.floor(latencyUs / 1_000), zoneLatencyUs]).toEqual([1, undefined]);
  });
});
