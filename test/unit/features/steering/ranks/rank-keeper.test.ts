import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";
import { sampledCount } from "../../../../harness/sampling.js";

const COST = "cost-optimized";
const CHEAP = { usdPerGb: 0.01 };
const DEAR = { usdPerGb: 0.09 };
/** A change outlasts the hold-down, and reaches Nomad's servers, within this time. */
const SETTLE_MS = 90_000;

async function ranked(hosts: readonly HostSpec[], ...policies: string[]) {
  const cluster = new RankedCluster(hosts);
  const keeper = cluster.lead(...policies);
  await cluster.time.pass(30_000);
  return { cluster, keeper, time: cluster.time };
}

describe("RankKeeper", () => {
  test.each<{ title: string; hosts: HostSpec[]; expected: string }>([
    {
      title: "refuses a node that breaks a rule, but not one without data",
      hosts: [CHEAP, { usdPerGb: 2 }, { lacksSidecar: true }],
      expected: "195",
    },
    {
      title: "ranks each pool by itself, across its datacenters",
      hosts: [CHEAP, DEAR, { pool: "gpu", ...DEAR }, { datacenter: "b", ...DEAR }],
      expected: "1212",
    },
    {
      title: "leaves the clients of another Consul datacenter alone",
      hosts: [CHEAP, DEAR, { consulDatacenter: "dc2" }],
      expected: "12-",
    },
    {
      title: "gives a client no rank of a node that does not name it",
      hosts: [CHEAP, DEAR, { claims: "node-1" }],
      expected: "125",
    },
    { title: "does not prefer a node because it has a price", hosts: [DEAR, {}, {}], expected: "111" },
  ])("$title", async ({ hosts, expected }) => {
    expect((await ranked(hosts, COST)).cluster.ranks(COST)).toBe(expected);
  });

  test("writes a faulty node's rank before those that wait for the rate limit", async () => {
    const { cluster, keeper, time } = await ranked([...Array<HostSpec>(119).fill(CHEAP), { isLossy: true }], COST);
    expect(cluster.ranks(COST)).toEqual(expect.stringMatching(/^1+-+9$/));
    expect(keeper.areWritesBehind()).toEqual(true);
    await time.pass(60_000);
    expect(cluster.ranks(COST)).toEqual(expect.stringMatching(/^1+9$/));
    expect(keeper.areWritesBehind()).toEqual(false);
  });

  test("follows a database to another zone without prices, and reports when Consul does not know it", async () => {
    const { cluster, keeper, time } = await ranked(
      [{ runsDatabase: true }, {}, { zone: "b" }, { zone: "b" }],
      "near-db",
    );
    expect(cluster.ranks("near-db")).toBe("1133");
    cluster.change(0, { runsDatabase: false });
    cluster.change(3, { runsDatabase: true });
    await time.pass(SETTLE_MS);
    expect(cluster.ranks("near-db")).toBe("3311");
    cluster.change(3, { runsDatabase: false });
    await time.pass(SETTLE_MS);
    expect(cluster.ranks("near-db")).toBe("3311");
    expect(keeper.status()[0]?.problem).toContain('"db", but it has no healthy instance in Consul');
  });

  test.each<{ warning: string; hosts: HostSpec[] }>([
    { warning: "Each Consul datacenter has its own best nodes", hosts: [CHEAP, DEAR, { consulDatacenter: "dc2" }] },
    { warning: "All healthy nodes tie. Their price is about the same", hosts: [DEAR, DEAR, { lacksSidecar: true }] },
    { warning: "All healthy nodes tie. No node has a traffic price", hosts: [{}, {}] },
    { warning: "All healthy nodes tie. Only some nodes have a traffic price", hosts: [DEAR, {}, {}] },
    { warning: "No node has a good rank", hosts: [{ usdPerGb: 2 }, { lacksSidecar: true }] },
  ])("warns: $warning", async ({ warning, hosts }) => {
    expect((await ranked(hosts, COST)).keeper.status()[0]?.warnings).toEqual([expect.stringContaining(warning)]);
  });

  test("says that the best node is drained, until the next one has its rank", async () => {
    const { cluster, keeper, time } = await ranked([CHEAP, { usdPerGb: 0.03 }, DEAR], COST);
    cluster.change(0, { isDrained: true });
    await time.pass(30_000);
    expect(keeper.status()[0]?.warnings).toEqual([
      expect.stringContaining("No node with the best rank can currently accept work"),
    ]);
    await time.pass(SETTLE_MS);
    expect(keeper.status()[0]?.warnings).toEqual([]);
  });

  test("writes nothing for a sidecar's restart or a new leader, and confirms no rank that is in doubt", async () => {
    const { cluster, keeper, time } = await ranked([CHEAP, CHEAP, DEAR], COST);
    cluster.change(2, { lacksSidecar: true });
    await time.pass(40_000);
    expect(keeper.current()?.map(({ ranks }) => ranks.get(COST))).toEqual([1, 1, undefined]);
    cluster.change(2, { lacksSidecar: false });
    cluster.lead(COST);
    await time.pass(SETTLE_MS);
    expect(cluster.ranks(COST)).toEqual("113");
    expect(cluster.writes).toEqual(3);
  });

  test("does not let a new best node share its rank with the one that it displaces", async () => {
    const { cluster, time } = await ranked([DEAR, DEAR, { lacksSidecar: true, ...CHEAP }], COST);
    cluster.change(2, { lacksSidecar: false });
    await time.pass(20_000);
    expect(cluster.ranks(COST)).toBe("221");
  });

  test("writes and confirms nothing with a stale view, and writes nothing without the lock", async () => {
    const { cluster, keeper, time } = await ranked([CHEAP, DEAR], COST);
    cluster.change(0, { usdPerGb: 0.5 });
    cluster.isViewStale = true;
    await time.pass(SETTLE_MS);
    expect(keeper.current()).toBeUndefined();
    expect(keeper.status()[0]?.problem).toMatch(/out of date/);
    cluster.isViewStale = false;
    cluster.holdsLock = false;
    await time.pass(SETTLE_MS);
    expect(cluster.ranks(COST)).toBe("12");
    cluster.holdsLock = true;
    await time.pass(20_000);
    expect(cluster.ranks(COST)).toBe("21");
  });

  test("limits its writes, and reaches all clients although 45 of them hang", async () => {
    const writeError = new NomadError("timeout", "nodeMetadata", "no answer");
    const hosts = Array.from({ length: 60 }, (_, i) => (i < 45 ? { writeError, lacksSidecar: true } : CHEAP));
    const { cluster, keeper } = await ranked(hosts, COST);
    expect(cluster.writes).toBe(20 + 2 * 30);
    expect(cluster.ranks(COST)).toMatch(/^-{45}1{15}$/);
    expect(keeper.status()[0]?.warnings).toEqual([
      expect.stringContaining("All healthy nodes tie"),
      expect.stringContaining("does not show a rank for every client"),
      "A client's rank could not be written: no answer",
    ]);
  });

  test("reports a missing permission until it is granted, also for a rank that changes", async () => {
    const { cluster, keeper, time } = await ranked([CHEAP, DEAR], COST);
    cluster.change(1, { usdPerGb: 2, writeError: new NomadError("permission", "nodeMetadata", "needs node:write") });
    await time.pass(SETTLE_MS);
    expect(keeper.status()[0]?.problem).toBe("needs node:write");
    cluster.change(1, { writeError: undefined });
    await time.pass(30_000);
    expect(cluster.ranks(COST)).toEqual("19");
    expect(keeper.status()[0]?.problem).toEqual(undefined);
  });

  test("ranks by a policy once it is stored and after it is replaced, without holding up the others", async () => {
    const { cluster, keeper, time } = await ranked([CHEAP, DEAR], "v1.2", COST);
    expect(keeper.status()[0]?.problem).toMatch(/neither stored nor shipped/);
    expect(cluster.ranks(COST)).toBe("12");
    await cluster.store("v1.2", { rules: { max_price_per_gb: 0.05 } });
    await time.pass(SETTLE_MS);
    expect(cluster.ranks("v1.2")).toBe("19");
    // No node has a known bandwidth.
    await cluster.store("v1.2", { rules: { min_bandwidth_mbit: 100 } });
    await time.pass(SETTLE_MS);
    expect(cluster.ranks("v1.2")).toBe("55");
  });

  test("removes the keys of a policy that is turned off, also from a client that was down, and then rests", async () => {
    const { cluster, time } = await ranked([CHEAP, DEAR], COST, "low-latency");
    cluster.lead(COST);
    await time.pass(30_000);
    expect(cluster.ranks(COST)).toEqual("12");
    expect(cluster.ranks("low-latency")).toEqual("--");
    cluster.change(1, { isDown: true });
    cluster.lead();
    await time.pass(SETTLE_MS);
    expect(cluster.ranks(COST)).toBe("-2");
    cluster.change(1, { isDown: false });
    await time.pass(SETTLE_MS);
    const { listings } = cluster;
    await time.pass(SETTLE_MS);
    expect(cluster.ranks(COST)).toEqual("--");
    expect(cluster.kv.entries.size).toEqual(0);
    expect(cluster.listings).toEqual(listings);
  });

  test.each([25, 30])(
    "changes no rank in a day's samples of peers, with %i of 50 nodes in one zone",
    async (size) => {
      const hosts = Array.from({ length: 50 }, (_, i) => ({ zone: i < size ? "a" : "b", runsDatabase: i === 0 }));
      const { cluster, time } = await ranked(hosts, "low-latency", "near-db");
      const byZone = "1".repeat(size).padEnd(50, "3");
      const nearNodes = new Set<string>();
      for (let epoch = 1; epoch <= sampledCount(48); epoch++) {
        const views = cluster.resample(epoch);
        nearNodes.add(views.map(({ network }) => (network?.latencyUs ?? 0) < 5_000).join());
        // The rest of the half hour would repeat the same round.
        await time.pass(SETTLE_MS);
      }
      // The nodes' published latencies did jump between near and far.
      expect(nearNodes.size).toBeGreaterThan(3);
      expect(cluster.writes).toBe(50);
      expect(cluster.ranks("near-db")).toBe(byZone);
      expect(cluster.ranks("low-latency")).toBe(size === 25 ? "1".repeat(50) : byZone);
    },
    120_000,
  );
});
