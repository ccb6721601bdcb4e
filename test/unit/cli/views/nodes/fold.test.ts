/** How a matrix of all hosts folds. */
import fc from "fast-check";
import { type Band, folded, type MatrixNode, sharedBeginning } from "../../../../../src/cli/views/nodes/fold.js";

const ZONES = ["eu-1a", "eu-1b", "eu-1c", "us-1a", "us-1b", "us-1c", "ap-1a", "ap-1b", "ap-1c"];
const NOBODY = { suspects: [], ends: [] };
const host = (name: string, zone?: string): MatrixNode => ({
  name,
  datacenter: "dc1",
  ...(zone === undefined ? {} : { zone }),
});
/** `web-001`, `web-002` …, in as many zones as asked for. */
function cluster(hosts: number, zones = 0, before = "web-"): MatrixNode[] {
  return Array.from({ length: hosts }, (_, i) =>
    host(`${before}${String(i + 1).padStart(3, "0")}`, zones === 0 ? undefined : ZONES[i % zones]),
  );
}
const fold = (hosts: readonly MatrixNode[], pulled: Partial<Parameters<typeof folded>[2]> = {}): Band[] =>
  folded(
    hosts,
    hosts.map((_, place) => place),
    { ...NOBODY, ...pulled },
  );
const labels = (bands: readonly Band[]): string[] => bands.map(({ label }) => label);

test("up to 24 hosts have a row each, in the order of their numbers", () => {
  const hosts = [10, 9, 1].map((i) => host(`node-${String(i)}`));
  expect(labels(fold(hosts, { suspects: ["node-9"] }))).toEqual(["node-1", "node-9", "node-10"]);
  expect(fold(cluster(24)).every(({ isGroup, share }) => !isGroup && share === 1)).toBe(true);
  expect(fold(cluster(25)).every(({ isGroup }) => isGroup)).toBe(true);
});

test.each([
  ["no zones: names in order", 100, 0, 10, "web-001 – 010"],
  ["one zone is no group", 60, 1, 12, "web-001 – 005"],
  ["many zones", 90, 9, 9, "ap-1a 10"],
  ["two zones are cut by names, so that it is no map of 2 x 2", 100, 2, 10, "eu-1a web-001 – 019"],
])("groups of %s", (_name, hosts, zones, groups, first) => {
  const bands = fold(cluster(hosts, zones));
  expect(bands).toHaveLength(groups);
  expect(bands[0]?.label).toBe(first);
  // On a phone, rows of one zone must differ, too.
  expect(new Set(bands.map(({ label, short }) => short ?? label)).size).toBe(groups);
});

test("a suspect leaves its group, and no other row moves", () => {
  const hosts = cluster(100);
  const [calm, alarm] = [fold(hosts), fold(hosts, { suspects: ["web-037"] })];
  expect(labels(alarm)).toEqual([...labels(calm).slice(0, 4), "web-037", ...labels(calm).slice(4)]);
  expect(alarm.slice(3, 5)).toMatchObject([
    { isGroup: true, isSuspect: false, share: 0.4 },
    { isGroup: false, isSuspect: true, share: 0.6, members: [36] },
  ]);
});

test("both ends of a bad link leave their groups, and neither is a cross", () => {
  const out = fold(cluster(100), { ends: ["web-037", "web-038"] }).filter(({ isGroup }) => !isGroup);
  expect(out).toMatchObject([
    { label: "web-037", isSuspect: false, share: 1 / 3 },
    { label: "web-038", isSuspect: false, share: 1 / 3 },
  ]);
});

test("a group with more than two suspects is a broad cross; six hosts leave their groups at most", () => {
  const broad = fold(cluster(100), { suspects: ["web-031", "web-032", "web-033", "web-050"] });
  expect(broad.filter(({ isSuspect }) => isSuspect)).toMatchObject([
    { label: "web-031 – 040", isGroup: true, share: 1 },
    { label: "web-050", isGroup: false },
  ]);
  const everywhere = cluster(100).flatMap(({ name }, i) => (i % 10 === 0 ? [name] : []));
  expect(fold(cluster(100), { suspects: everywhere }).filter(({ isGroup }) => !isGroup)).toHaveLength(6);
});

test.each([
  [["prod-frankfurt-kube-worker-001", "prod-frankfurt-kube-worker-002"], "prod-frankfurt-kube-"],
  [["node-1", "node-2"], ""],
  [["eu.web-1", "eu.db-1"], "eu."],
  [["a", "b"], ""],
  [["prod-web-1"], ""],
])("the shared beginning of %j is %j", (names, expected) => {
  expect(sharedBeginning(names.map((name) => ({ name })))).toBe(expected);
});

test("each host is in exactly one row, all rows together are as high as without suspects, and there are 18 at most", () => {
  fc.assert(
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
