import { nearPolicy, withHostChoice } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { findSites } from "../../../../../src/features/steering/sites/site-latencies.js";
import { targetLatencyUs } from "../../../../../src/features/steering/sites/target-latency.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

/** A node's first letter names its zone. The zones are 30 ms apart, and a1 and a4 have a slow link. */
function latencies(nodes: string[], ends: string[]) {
  const withinUs: Record<string, number> = { a: 1_400, b: 300 };
  const rttOf = (a: string, b: string) => (a + b === "a1a4" ? 20_000 : a[0] === b[0] ? withinUs[a.charAt(0)] : 30_000);
  const links = nodes.flatMap((a, i) =>
    nodes.slice(i + 1).map((b) => ({ a, b, rttUs: rttOf(a, b) as number, minUs: undefined })),
  );
  const sites = findSites({ links, zones: new Map(), labelled: new Set(), atMs: 0 });
  return nodes.map((node) => targetLatencyUs(node, ends, sites));
}

describe("targetLatencyUs", () => {
  test.each([
    { ends: ["a1"], expected: [1_400, 1_400, 30_000, 30_000, 30_000] },
    { ends: ["c1"], expected: [30_000, 30_000, 30_000, 30_000, 0] },
    { ends: ["a1", "b1"], expected: [300, 300, 300, 300, 30_000] },
    { ends: ["a1", "c1"], expected: [0, 0, 30_000, 30_000, 0] },
    { ends: ["unknown"], expected: Array(5).fill(undefined) },
  ])("gives $expected for a target on $ends", ({ ends, expected }) => {
    expect(latencies(["a1", "a2", "b1", "b2", "c1"], ends)).toEqual(expected);
  });

  test("keeps the latency of a slow link within a site", () => {
    expect(latencies(["a1", "a2", "a3", "a4", "c1"], ["a1", "c1"])).toEqual([0, 0, 0, 20_000, 0]);
  });

  test.each([1_400, 1_900])("gives rank 1 to all hosts of a service, if two are %i µs apart", async (us) => {
    const cluster = new RankedCluster(["a", "a", "b", "c"].map((zone) => ({ zone, runsDatabase: zone !== "c" })));
    cluster.rttOf = (a, b) => (a.zone === b.zone ? { minUs: us, p50Us: us } : { minUs: 30_000, p50Us: 30_000 });
    const policy = withHostChoice("near", nearPolicy("near", { service: "db" }), true);
    await cluster.store("near", JSON.parse(Buffer.from(policy).toString()) as object);
    cluster.lead("near");
    await cluster.time.pass(100_000);
    expect(cluster.ranks("near")).toBe("1113");
  });
});
