import { nearPolicy } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { decideForRanks } from "../../../../../src/features/steering/ranks/standings.js";
import { otherRegionWarning } from "../../../../../src/features/steering/sites/other-regions.js";
import { evaluator } from "../../../../harness/candidates.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

/** The database runs on the first of these hosts, which are this far from it, each in a zone of its own. */
async function warningFor(distancesMs: number[], usable: number[]) {
  const cluster = new RankedCluster(distancesMs.map((ms, i) => ({ zone: String(ms), label: `zone-${i}` })));
  cluster.rttOf = (a, b) => {
    const us = 1_000 * (Number(a.zone) + Number(b.zone));
    return { minUs: us, p50Us: us };
  };
  const names = cluster.hosts.map(({ name }) => name);
  const spawn = evaluator(JSON.parse(Buffer.from(nearPolicy("near-pg", { service: "db" })).toString()) as object);
  const services = new Map([["db", [{ node: names[0] as string }]]]);
  const decision = await decideForRanks({ nodes: cluster.resample(0), policies: { spawn }, services, nowMs: NOW_MS });
  return otherRegionWarning(decision, new Set(usable.map((i) => names[i] as string)));
}

describe("otherRegionWarning", () => {
  test("names a client that is more than 10 ms away, and how to leave it out", async () => {
    expect(await warningFor([0, 3, 80], [1, 2])).toMatch(/^node-3 is 80 ms from .*a constraint or `datacenters`/);
  });

  test("names several, with the greatest distance", async () => {
    expect(await warningFor([0, 11, 30], [1, 2])).toMatch(/^node-2, node-3 are up to 30 ms .*leave them out/);
  });

  test("is silent up to 10 ms, and about a client that gets no work", async () => {
    expect(await warningFor([0, 10, 80], [0, 1])).toBeUndefined();
  });
});
