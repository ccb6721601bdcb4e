import { jest } from "@jest/globals";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import type { PlacementSource } from "../../../../../src/cli/sources/placement-source.js";
import { explainJobs } from "../../../../../src/cli/placement/jobs/explain-jobs.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import type { RankedJob } from "../../../../../src/features/steering/explain/ranked-job.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

/** No policy is stored, and the leader's --nomad-policies has only the pattern `*`. */
async function warningsFor(policies: string[], nodes: NodeView[] = []): Promise<string[]> {
  const lock = { name: leaderLockKey("dc1"), value: Buffer.from(JSON.stringify({ ranks: [{ policy: "*" }] })) };
  const source = {
    endpoint: { kind: "consul" },
    stored: { policy: async () => undefined },
    clusterPolicy: async () => undefined,
    services: async () => new Map(),
  } as unknown as PlacementSource;
  const jobs = policies.map((policy) => ({ groups: [], rankings: [{ policy, clients: [] }] }) as unknown as RankedJob);
  return (await explainJobs(jobs, { source, nodes, documents: [lock], sourceArguments: [] })).warnings;
}

describe("explainJobs", () => {
  test("names a boundary that loses packets, whatever the policy", async () => {
    const cluster = new RankedCluster(["a", "a", "b", "b"].map((zone) => ({ zone, label: zone })));
    cluster.losesPackets = (a, b) => a.zone !== b.zone;
    const now = jest.spyOn(Date, "now").mockReturnValue(cluster.time.nowMs());
    const warnings = await warningsFor(["balanced"], cluster.resample(0)).finally(() => now.mockRestore());
    expect(warnings.at(-1)).toMatch(/^The connection between zone a and zone b has lost packets since /);
  });

  test("advises only to store a policy that is gone, once for all its jobs", async () => {
    expect(await warningsFor(["near-ledger", "near-ledger"])).toEqual([
      "The ranks are frozen, because the policy near-ledger is neither stored nor shipped. Store it with `hypercore policy put FILE`.",
    ]);
  });

  test("advises --nomad-policies for a policy that exists but is not ranked", async () => {
    expect(await warningsFor(["balanced"])).toEqual([expect.stringContaining("add balanced to --nomad-policies")]);
  });

  test("names the nodes without a price, if the policy compares prices", async () => {
    const nodes = new RankedCluster([{ usdPerGb: 0.12 }, {}, {}]).resample(0);
    jest.spyOn(Date, "now").mockReturnValueOnce(NOW_MS);
    expect(await warningsFor(["cost-optimized"], nodes)).toContainEqual(
      expect.stringMatching(/^no price is set on node-2, node-3, .*--beacon-price 0/),
    );
  });
});
