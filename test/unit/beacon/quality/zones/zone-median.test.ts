import * as fc from "fast-check";
import { median } from "../../../../../src/beacon/quality/statistics.js";
import { countZones, majorZoneWeights, nodeTimes } from "../../../../../src/beacon/quality/zones/zone-median.js";

/** Returns the latency of a node in zone a. Each letter of `nodes` is one node of that zone. */
function latencyUs(nodes: string, timesUs: Readonly<Record<string, readonly number[]>>): number | undefined {
  const peers = Object.entries(timesUs).flatMap(([zone, times]) =>
    times.map((us) => ({ zone, latencyUs: us, jitterUs: undefined })),
  );
  return nodeTimes(peers, "a", majorZoneWeights(countZones(nodes.split("")))).latencyUs;
}

describe("nodeTimes", () => {
  test.each([undefined, "a"])("is the plain median if every node has the zone %s", async (zone) => {
    await fc.assert(
      fc.property(fc.array(fc.option(fc.nat(), { nil: undefined })), (times) => {
        const peers = times.map((us) => ({ zone, latencyUs: us, jitterUs: us }));
        const found = nodeTimes(peers, zone, majorZoneWeights(countZones([zone, ...peers.map(() => zone)])));
        expect([found.latencyUs, found.jitterUs]).toEqual([median(times), median(times)]);
        expect(found.zoneLatencyUs).toBe(zone && median(times));
      }),
      { seed: 1 },
    );
  });

  test.each([
    ["has left", []],
    ["is slow", [40_000]],
  ])("keeps its value among three zones if the node's only neighbour %s", (_, a) => {
    expect(latencyUs("aabbcc", { a: [50], b: [500, 500], c: [900, 900] })).toBe(500);
    expect(latencyUs("aabbcc", { a, b: [500, 500], c: [900, 900] })).toBe(500);
  });

  test("is the plain median of a node that has links only to minor zones", () => {
    expect(latencyUs("abbbbbbc", { c: [700] })).toBe(700);
  });
});
