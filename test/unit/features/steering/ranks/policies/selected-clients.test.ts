import { type HostSpec, RankedCluster } from "../../../../../harness/ranked-cluster.js";

const SETTLE_MS = 90_000;

async function rankAmong(hosts: readonly HostSpec[], ...among: string[]) {
  const cluster = new RankedCluster(hosts);
  const tags = among.map((selector) => `ibrl:among:${selector}`);
  await cluster.store("cheap", { tags, rules: { max_price_per_gb: 0.5 }, scoring: { price_weight: 1 } });
  const keeper = cluster.lead("cheap");
  await cluster.time.pass(SETTLE_MS);
  return { cluster, keeper, ranks: cluster.ranks("cheap"), status: keeper.status()[0] };
}

describe("a policy with selectors", () => {
  const classes = [
    { nodeClass: "disk", usdPerGb: 0.01 },
    { nodeClass: "disk", usdPerGb: 0.9 },
    { nodeClass: "disk", usdPerGb: 0.01, isLossy: true },
    { nodeClass: "cpu", usdPerGb: 0.2 },
    { nodeClass: "cpu", usdPerGb: 0.2 },
    { nodeClass: "cpu", usdPerGb: 0.4 },
  ];
  const pools = [0.01, 0.01, 0.3, 0.3].map((usdPerGb, i) => ({ usdPerGb, pool: i < 2 ? "a" : "b" }));

  test("compares only the clients that match, and gives all others rank 5", async () => {
    const { keeper, ranks, status } = await rankAmong(classes, "node.class=cpu");
    expect([...keeper.scopeOf("cheap").outsiders]).toEqual(["node-1", "node-2", "node-3"]);
    expect([ranks, status]).toMatchObject(["555113", { hasMatch: true, pendingClients: 0, warnings: [] }]);
  });

  test("follows a client's metadata", async () => {
    const { cluster, ranks } = await rankAmong(classes, "node.class=cpu", "meta.spot!=yes");
    expect(ranks).toBe("555113");
    for (const index of [3, 4]) {
      cluster.hosts[index]?.meta.set("spot", "yes");
      cluster.change(index, {});
    }
    await cluster.time.pass(SETTLE_MS);
    expect(cluster.ranks("cheap")).toBe("555551");
  });

  test("names the clients' values if none matches", async () => {
    const { ranks, status } = await rankAmong(classes, "node.class=gpu");
    const warnings = [expect.stringMatching(/matches node.class=gpu.*: cpu, disk\.$/)];
    expect([ranks, status]).toMatchObject(["555555", { hasMatch: false, warnings }]);
  });

  test("compares across pools only if one names the pool", async () => {
    const apart = await rankAmong(pools);
    expect(apart.ranks).toEqual("1111");
    expect(apart.status?.warnings).toEqual([expect.stringContaining("within each node pool")]);
    const across = await rankAmong(pools, "node.pool=all");
    expect(across.ranks).toEqual("1133");
    expect(across.status?.warnings).toEqual([]);
    expect([apart, across].map(({ keeper }) => keeper.scopeOf("cheap").isAcrossPools)).toEqual([false, true]);
  });
});
