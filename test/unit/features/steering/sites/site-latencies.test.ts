import { findSites, type Sites } from "../../../../../src/features/steering/sites/site-latencies.js";

/** A node's name begins with its zone, and "x" stands for none. All pairs are probed. */
function sitesOf(names: string, rttMs: (a: string, b: string) => number, before?: Sites): Sites {
  const nodes = names.split(" ");
  const links = nodes.flatMap((a, i) => nodes.slice(i + 1).map((b) => ({ a, b, rttUs: 1_000 * rttMs(a, b) })));
  const zones = new Map(nodes.map((node) => [node, node.startsWith("x") ? undefined : node[0]]));
  const timed = links.map((link) => ({ minUs: link.rttUs, ...link }));
  return findSites({ links: timed, zones, labelled: new Set(), atMs: 0 }, before);
}
const apart = (ms: number) => (a: string, b: string) => (a[0] === b[0] ? 0.2 : ms);

describe("findSites", () => {
  test("tells near zones apart, and gives a node its site's latency to itself", () => {
    const sites = sitesOf("a1 a2 b1 b2", apart(0.9));
    expect(["a1", "a2", "b1"].map((node) => sites.betweenUs(node, "a1"))).toEqual([200, 200, 900]);
  });

  test("puts a node without a zone into that of its nearest peer", () => {
    const sites = sitesOf("a1 b1 x1 x2", (a, b) => (["a1x1", "b1x2"].includes(a + b) ? 0.2 : 1));
    expect(sites.of("x1")?.zone).toEqual("a");
    expect(sites.of("x2")?.zone).toEqual("b");
  });

  test.each([
    { ms: 1.5, expectedUs: 200 },
    { ms: 25, expectedUs: 25_000 },
  ])("gives a single link of $ms ms the value $expectedUs µs", ({ ms, expectedUs }) => {
    const sites = sitesOf("a1 a2 a3 a4", (a, b) => (a + b === "a1a2" ? ms : 0.2));
    expect(sites.betweenUs("a2", "a1")).toBe(expectedUs);
  });

  test.each([
    { names: "a1 a9 b1", expected: ["a1", "a9"] },
    { names: "a1 a2 a9 b1", expected: ["a1", "a2"] },
  ])("lets the largest sites of $names stand for their zone if a9 is 4 ms away", ({ names, expected }) => {
    const sites = sitesOf(names, (a, b) => (a + b === "a1a2" ? 0.2 : 4));
    expect(sites.largestIn("a")).toEqual(expected);
  });

  test("counts a datacenter as another zone from 0.15 ms farther, and down to half of that", () => {
    let sites: Sites | undefined;
    const verdicts = [0.3, 0.36, 0.3, 0.25, 0.3].map((ms) =>
      (sites = sitesOf("a1 a2 b1 b2", apart(ms), sites)).isInOtherZone("b1", "a1"),
    );
    expect(verdicts).toEqual([false, true, true, false, false]);
  });

  test("joins nodes below 2 ms, and parts them from 3 ms", () => {
    let sites: Sites | undefined;
    const sizes = [2.4, 1.9, 2.9, 3.1, 2.4].map(
      (ms) => (sites = sitesOf("a1 a2", () => ms, sites)).of("a1")?.nodes.length,
    );
    expect(sizes).toEqual([1, 2, 2, 1, 1]);
  });

  test("keeps a site's latency until it has changed by a tenth, also in small steps", () => {
    let sites: Sites | undefined;
    const latenciesUs = [29, 31, 27, 31.5, 32, 30].map((ms) =>
      (sites = sitesOf("a1 a2 b1 b2 c1 c2", apart(ms), sites)).medianUs("b1"),
    );
    expect(latenciesUs).toEqual([29_000, 29_000, 29_000, 29_000, 32_000, 32_000]);
  });

  test.each(["a1 a2 a9", "a1 a2 a3 a4 a9"])("does not let the slow node of %s raise the others' latency", (names) => {
    const sites = sitesOf(names, (_, b) => (b === "a9" ? 300 : 0.2));
    expect(sites.medianUs("a1")).toEqual(200);
    expect(sites.medianUs("a9")).toEqual(300_000);
  });

  test.each([
    { names: "a1 a2 a3 b1 b2", expectedUs: 200 },
    { names: "a1 a2 a3 a4 b1 b2", expectedUs: 20_000 },
  ])("gives the smaller site of $names a latency of $expectedUs µs", ({ names, expectedUs }) => {
    const sites = sitesOf(names, apart(20));
    expect(sites.medianUs("a1")).toEqual(200);
    expect(sites.medianUs("b1")).toEqual(expectedUs);
  });
});
