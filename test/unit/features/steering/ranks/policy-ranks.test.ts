import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { nearPolicy, withHostChoice } from "../../../../../src/cli/placement/policies/derived-policy.js";
import type { ServiceFields } from "../../../../../src/policy/file/service-selector.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";

const NAME = "near-pg";
const PRIMARY = { service: "postgres", tag: "primary" };
const SETTLE_MS = 90_000;

/** Each of three zones has two nodes. The first zone has the primary, and the others have a replica each. */
async function rankedNear(target: ServiceFields, last: HostSpec = {}, isSeveral = false) {
  const cluster = new RankedCluster(
    ["a", "b", "c"].flatMap((zone) => [
      { zone, datacenter: zone, runsDatabase: true, tags: [zone === "a" ? "Primary" : "replica"] },
      { zone, datacenter: zone, ...(zone === "c" && last) },
    ]),
  );
  const bytes = withHostChoice(NAME, nearPolicy(NAME, target), isSeveral);
  await cluster.store(NAME, JSON.parse(Buffer.from(bytes).toString()) as object);
  const keeper = cluster.lead("near-*");
  const settled = async () => {
    await cluster.time.pass(SETTLE_MS);
    return cluster.ranks(NAME);
  };
  return { cluster, keeper, settled, status: () => keeper.status()[0] };
}

describe("PolicyRanks", () => {
  test.each(["consul", "nomad"] as const)("follows a tag in %s through a slow failover", async (provider) => {
    const { cluster, settled, status } = await rankedNear({ ...PRIMARY, provider });
    expect(await settled()).toBe("113333");
    expect(status()).toMatchObject({ pendingClients: 0, warnings: [] });
    cluster.change(0, { tags: ["replica"] });
    expect(await settled()).toEqual("113333");
    expect(cluster.writes).toEqual(6);
    expect(status()?.problem).toContain('no healthy instance has the tag "primary". Its tags: replica.');
    cluster.change(4, { tags: ["primary"] });
    expect(await settled()).toEqual("333311");
    expect(status()?.problem).toEqual(undefined);
  });

  test("skips the hold-down for two failovers, also after a failed round, but not for the third", async () => {
    const { cluster, settled } = await rankedNear(PRIMARY);
    const ranksAfter20s = [];
    for (const primary of [2, 4, 0]) {
      await settled();
      cluster.isViewStale = true;
      await cluster.time.pass(10_000);
      cluster.isViewStale = false;
      for (const host of [0, 2, 4]) cluster.change(host, { tags: [host === primary ? "primary" : "replica"] });
      await cluster.time.pass(20_000);
      ranksAfter20s.push(cluster.ranks(NAME));
    }
    const [nearA, nearB, nearC] = ["113333", "331133", "333311"];
    expect(ranksAfter20s).toEqual([nearB, nearC, nearC]);
    expect(await settled()).toEqual(nearA);
  });

  test("keeps a node worse for moves while it wavers between ranks 3 and 4, but not if it may be the best", async () => {
    const cluster = new RankedCluster([0.001, 0.001, 0.001, 0.05, 0.09].map((usdPerGb) => ({ usdPerGb })));
    const keeper = cluster.lead("cost-optimized");
    await cluster.time.pass(SETTLE_MS);
    const ranksAt = async (usdPerGb: number) => {
      cluster.change(4, { usdPerGb });
      await cluster.time.pass(20_000);
      return [cluster.ranks("cost-optimized"), keeper.current()?.[4]?.ranks.get("cost-optimized")];
    };
    expect(await ranksAt(0.04)).toEqual(["11134", 3]);
    expect(await ranksAt(0.09)).toEqual(["11134", 4]);
    expect(await ranksAt(0.001)).toEqual(["11134", undefined]);
  });

  test("names the tags of a service that runs in several zones", async () => {
    const { settled, status } = await rankedNear({ service: "postgres" }, {}, true);
    expect(await settled()).toBe("111111");
    expect(status()?.warnings[0]).toMatch(/several zones \(a, b, c\).*TAG\.postgres\. Its tags: Primary, replica\./);
  });

  test.each([
    { instance: { nodeZone: "b" }, ranks: "331133", problem: /^$/ },
    { instance: { nodeZone: "b", meta: { zone: "a" } }, ranks: "113333", problem: /^$/ },
    { instance: { nodeZone: "z" }, ranks: "555555", problem: /no sidecar runs on its nodes or in its zone \(z\)/ },
    { instance: {}, ranks: "555555", problem: /Cannot locate managed.*zone = "ZONE".*Valid zones: a, b, c/ },
    {
      instance: { nodeZone: "b", checks: [{ id: "_node_maintenance", status: "maintenance" as const }] },
      ranks: "555555",
      problem: /in maintenance mode on managed/,
    },
  ])("ranks by the zone of an external instance with $instance", async ({ instance, ranks, problem }) => {
    const { cluster, settled, status } = await rankedNear({ service: "postgres", tag: "rds" });
    cluster.external = [{ node: "managed", tags: ["rds"], ...instance }];
    expect(await settled()).toBe(ranks);
    expect(status()?.problem ?? "").toMatch(problem);
  });

  test("without the ACL rule, ranks only new clients, faults and recoveries, and moves no healthy allocation", async () => {
    const { cluster, keeper, settled, status } = await rankedNear(PRIMARY, { consulDatacenter: "dc2" });
    expect(await settled()).toBe("11333-");
    cluster.catalogError = new ConsulError("permission", "health.service", "the ACL token lacks service:read");
    cluster.change(5, { consulDatacenter: "dc1" });
    cluster.change(1, { isLossy: true });
    expect(await settled()).toBe("163335");
    expect(status()?.problem).toMatch(/lacks service:read.*--role services/);
    expect(
      keeper
        .current()
        ?.map(({ ranks }) => ranks.get(NAME) ?? "-")
        .join(""),
    ).toBe("16----");
    cluster.change(1, { isLossy: false });
    cluster.lead("near-*");
    expect(await settled()).toBe("153335");
  });
});
