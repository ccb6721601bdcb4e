import * as fc from "fast-check";
import {
  type MatrixBand,
  buildMatrixBands,
  type MatrixNode,
  sharedNamePrefix,
} from "../../../../src/page/map/matrix-bands.js";

const ZONES = ["eu-1a", "eu-1b", "eu-1c", "us-1a", "us-1b", "us-1c", "ap-1a", "ap-1b", "ap-1c"];
const NO_HIGHLIGHTS = { suspects: [], ends: [] };
const host = (name: string, zone?: string): MatrixNode => ({
  name,
  datacenter: "dc1",
  ...(zone === undefined ? {} : { zone }),
});
/** Returns nodes named `web-001`, `web-002` and so on, spread over the given number of zones. */
function cluster(hosts: number, zones = 0, before = "web-"): MatrixNode[] {
  return Array.from({ length: hosts }, (_, i) =>
    host(`${before}${String(i + 1).padStart(3, "0")}`, zones === 0 ? undefined : ZONES[i % zones]),
  );
}
const fold = (
  hosts: readonly MatrixNode[],
  pulled: Partial<Parameters<typeof buildMatrixBands>[2]> = {},
): MatrixBand[] =>
  buildMatrixBands(
    hosts,
    hosts.map((_, place) => place),
    { ...NO_HIGHLIGHTS, ...pulled },
  );
const labels = (bands: readonly MatrixBand[]): string[] => bands.map(({ label }) => label);

describe("buildMatrixBands", () => {
  test("gives up to 24 nodes a row each, in natural order", () => {
    const hosts = [10, 9, 1].map((i) => host(`node-${String(i)}`));
    expect(labels(fold(hosts, { suspects: ["node-9"] }))).toEqual(["node-1", "node-9", "node-10"]);
    expect(fold(cluster(24)).every(({ isGroup, share }) => !isGroup && share === 1)).toBe(true);
    expect(fold(cluster(25)).every(({ isGroup }) => isGroup)).toBe(true);
  });

  test.each([
    ["by name without zones", 100, 0, 10, "web-001 – 010"],
    ["by name with a single zone", 60, 1, 12, "web-001 – 005"],
    ["by zone with many zones", 90, 9, 9, "ap-1a 10"],
    ["by zone and name with two zones", 100, 2, 10, "eu-1a web-001 – 019"],
  ])("groups a large cluster (%s)", (_name, hosts, zones, groups, first) => {
    const bands = fold(cluster(hosts, zones));
    expect(bands).toHaveLength(groups);
    expect(bands[0]?.label).toBe(first);
    // The short labels for narrow screens must be unique too.
    expect(new Set(bands.map(({ label, short }) => short ?? label)).size).toBe(groups);
  });

  test("gives a suspect its own row without moving any other row", () => {
    const hosts = cluster(100);
    const [calm, alarm] = [fold(hosts), fold(hosts, { suspects: ["web-037"] })];
    expect(labels(alarm)).toEqual([...labels(calm).slice(0, 4), "web-037", ...labels(calm).slice(4)]);
    expect(alarm.slice(3, 5)).toMatchObject([
      { isGroup: true, isSuspect: false, share: 0.4 },
      { isGroup: false, isSuspect: true, share: 0.6, members: [36] },
    ]);
  });

  test("gives both ends of a bad link their own rows without marking them as suspects", () => {
    const out = fold(cluster(100), { ends: ["web-037", "web-038"] }).filter(({ isGroup }) => !isGroup);
    expect(out).toMatchObject([
      { label: "web-037", isSuspect: false, share: 1 / 3 },
      { label: "web-038", isSuspect: false, share: 1 / 3 },
    ]);
  });

  test("marks a whole group if it has more than two suspects, and gives at most six nodes their own rows", () => {
    const broad = fold(cluster(100), { suspects: ["web-031", "web-032", "web-033", "web-050"] });
    expect(broad.filter(({ isSuspect }) => isSuspect)).toMatchObject([
      { label: "web-031 – 040", isGroup: true, share: 1 },
      { label: "web-050", isGroup: false },
    ]);
    const everywhere = cluster(100).flatMap(({ name }, i) => (i % 10 === 0 ? [name] : []));
    expect(fold(cluster(100), { suspects: everywhere }).filter(({ isGroup }) => !isGroup)).toHaveLength(6);
  });
});

describe("commonNamePrefix", () => {
  test.each([
    [["prod-frankfurt-kube-worker-001", "prod-frankfurt-kube-worker-002"], "prod-frankfurt-kube-"],
    [["node-1", "node-2"], ""],
    [["eu.web-1", "eu.db-1"], "eu."],
    [["a", "b"], ""],
    [["prod-web-1"], ""],
  ])("of %j is %j", (names, expected) => {
    expect(sharedNamePrefix(names.map((name) => ({ name })))).toBe(expected);
  });
});

describe("buildMatrixBands, for any cluster", () => {
  test("puts each node in exactly one row, keeps the total height, and makes at most 18 rows when grouping", async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 1_200 }),
        fc.integer({ min: 0, max: 9 }),
        fc.array(fc.nat(1_199), { maxLength: 20 }),
        fc.array(fc.nat(1_199), { maxLength: 20 }),
        (count, zones, suspects, ends) => {
          const hosts = cluster(count, zones);
          const names = (places: number[]): string[] => places.flatMap((place) => hosts[place]?.name ?? []);
          const bands = fold(hosts, { suspects: names(suspects), ends: names(ends) });
          expect(bands.flatMap(({ members }) => members).sort((a, b) => a - b)).toEqual(hosts.map((_, place) => place));
          expect(bands.reduce((sum, { share }) => sum + share, 0)).toBeCloseTo(fold(hosts).length);
          expect(bands.length).toBeLessThanOrEqual(count <= 24 ? count : 18);
          expect(new Set(bands.map(({ key }) => key)).size).toBe(bands.length);
        },
      ),
      { numRuns: 60 },
    );
  });
});
