import { storeSkippedNodes } from "../../../../../../src/features/placement/install/stored-scope.js";
import { LOAN_KEY } from "../../../../../../src/features/steering/ranks/loans/mark.js";
import { type HostSpec, RankedCluster } from "../../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../../harness/records.js";

const [NEAR, COST] = ["near-db", "cost-optimized"];
const zone = (name: string) => ({ zone: name, label: name });
const [A, B, C] = [zone("a"), zone("b"), zone("c")];
const GONE = { isDown: true, lacksSidecar: true };
const SCOPE = { datacenters: ["*"], pool: "default", excluded: [], state: "volume", downloads: [] };
/** One round, and the time until Nomad shows its writes. */
const ROUND_MS = 20_000;
const SETTLE_MS = 90_000;
const inMinutes = (minutes: number) => new Date(NOW_MS + minutes * 60_000).toISOString();

/** The database has no sidecar, and is labelled with zone a. */
async function ranked(hosts: readonly HostSpec[] = [A, A, B, B], { isInstalled = true } = {}) {
  const cluster = new RankedCluster(hosts);
  cluster.external = [{ node: "db", tags: [], nodeZone: "a" }];
  if (isInstalled) await storeSkippedNodes(cluster.kv, "dc1", [], SCOPE);
  const keeper = cluster.lead(NEAR, COST);
  await cluster.time.pass(30_000);
  const ranksAfterMs = async (ms: number, policy = NEAR) => {
    await cluster.time.pass(ms);
    return cluster.ranks(policy);
  };
  return { cluster, keeper, ranksAfterMs };
}

describe("the first rank of a client that joins", () => {
  test.each<{ title: string; host: HostSpec; meta?: Record<string, string>; rank: string }>([
    { title: "in the database's zone", host: A, rank: "1" },
    { title: "in a far zone", host: B, rank: "3" },
    { title: "with only Nomad's label", host: { nomadLabel: "b" }, rank: "3" },
    { title: "whose label in Consul differs from Nomad's", host: { label: "a", nomadLabel: "b" }, rank: "1" },
    { title: "in a zone without lenders", host: C, rank: "3" },
    { title: "without a label, in the datacenter of all zones", host: {}, rank: "1" },
    { title: "with a price of its own", host: A, meta: { ibrl_price_to: "internet=0.09" }, rank: "5" },
    { title: "outside the install's pool", host: { ...A, pool: "gpu" }, rank: "5" },
    { title: "that cannot run a sidecar", host: { ...A, details: { hasExecDriver: false } }, rank: "5" },
  ])("$title is $rank", async ({ host, meta, rank }) => {
    const { cluster, ranksAfterMs } = await ranked([A, A, B, B, B]);
    cluster.join(host, meta);
    expect(await ranksAfterMs(ROUND_MS)).toBe(`11333${rank}`);
    expect(await ranksAfterMs(SETTLE_MS)).toBe(`11333${rank}`);
    expect(cluster.writes).toBe(6);
  });

  test("is that of the clients with its price, and stays when those leave", async () => {
    const { cluster, ranksAfterMs } = await ranked([0.02, 0.02, 0.3].map((usdPerGb) => ({ ...A, usdPerGb })));
    cluster.hosts[2]?.meta.set("ibrl_price", "0.3");
    cluster.join(A);
    cluster.join(A, { ibrl_price: "0.3" });
    expect(await ranksAfterMs(ROUND_MS, COST)).toBe("11313");
    cluster.change(2, GONE);
    expect(await ranksAfterMs(SETTLE_MS, COST)).toBe("11313");
  });

  test("is 5 by a policy that refuses a client of its zone, also after the refusal", async () => {
    const { cluster, ranksAfterMs } = await ranked([0.02, 0.02, 3].map((usdPerGb) => ({ ...A, usdPerGb })));
    cluster.join(A);
    expect(await ranksAfterMs(ROUND_MS, COST)).toBe("1195");
    expect(cluster.ranks(NEAR).at(-1)).toBe("1");
    cluster.change(2, { usdPerGb: 0.02 });
    expect(await ranksAfterMs(SETTLE_MS, COST)).toBe("1115");
  });

  test("is borrowed while the ranks are frozen, and stays once the client is measured", async () => {
    const { cluster, keeper, ranksAfterMs } = await ranked([A, B, B]);
    cluster.change(0, GONE);
    for (const host of [A, B, C]) cluster.join(host);
    expect(await ranksAfterMs(ROUND_MS)).toBe("122123");
    cluster.change(4, { lacksSidecar: false });
    expect(await ranksAfterMs(SETTLE_MS)).toBe("122123");
    expect(cluster.loans()).toHaveLength(2);
    expect(keeper.status()[0]?.problem).toContain("Healthy nodes keep their ranks");
  });

  test("is not borrowed in a cluster's first ranking, even if that takes several rounds and leaders", async () => {
    const { cluster, ranksAfterMs } = await ranked([A, A, ...Array<HostSpec>(118).fill({ ...A, lacksSidecar: true })]);
    expect(cluster.ranks(NEAR)).toContain("-");
    cluster.lead(NEAR, COST);
    expect(await ranksAfterMs(SETTLE_MS)).toMatch(/^115+$/);
    expect(cluster.loans()).toEqual([]);
  });
});

describe("a loan", () => {
  test("lasts under a new leader until the client has 20 probes, and never returns", async () => {
    const { cluster, ranksAfterMs } = await ranked();
    cluster.join({ zone: "b", label: "a" });
    cluster.lead(NEAR, COST);
    expect(await ranksAfterMs(SETTLE_MS)).toBe("11331");
    expect(cluster.loans()).toEqual(["measured"]);
    cluster.change(4, { lacksSidecar: false, probes: 19 });
    cluster.lead(NEAR, COST);
    expect(await ranksAfterMs(SETTLE_MS)).toBe("11331");
    expect(cluster.loans()).toEqual([inMinutes(5)]);
    cluster.change(4, { probes: 20 });
    expect(await ranksAfterMs(ROUND_MS)).toBe("11333");
    cluster.change(4, { lacksSidecar: true });
    expect(await ranksAfterMs(SETTLE_MS)).toBe("11335");
    expect(cluster.loans()).toEqual([]);
  });

  test.each([inMinutes(0), "soon"])(
    "is for ten minutes without an install, and is over if its mark says %s",
    async (mark) => {
      const { cluster, ranksAfterMs } = await ranked([A, A], { isInstalled: false });
      cluster.join(A);
      expect(await ranksAfterMs(ROUND_MS)).toBe("111");
      expect(cluster.loans()).toEqual([inMinutes(10)]);
      cluster.hosts[2]?.meta.set(LOAN_KEY, mark);
      cluster.lead(NEAR, COST);
      expect(await ranksAfterMs(ROUND_MS)).toBe("115");
      expect(cluster.loans()).toEqual([]);
    },
  );

  test("ends at once for the only sidecar, which has no peer to probe", async () => {
    const { cluster, ranksAfterMs } = await ranked([A]);
    cluster.change(0, GONE);
    cluster.join({ ...A, lacksSidecar: false });
    expect(await ranksAfterMs(ROUND_MS, COST)).toBe("11");
    expect(cluster.loans()).toEqual([]);
  });

  test("follows a failover together with the lenders", async () => {
    const { cluster, ranksAfterMs } = await ranked();
    for (const host of [A, B]) cluster.join(host);
    expect(await ranksAfterMs(SETTLE_MS)).toBe("113313");
    cluster.external = [{ node: "db-2", tags: [], nodeZone: "b" }];
    expect(await ranksAfterMs(ROUND_MS)).toBe("331131");
  });

  test("changes no rank that a move relies on", async () => {
    const { cluster, keeper, ranksAfterMs } = await ranked([A, B, B]);
    cluster.join(A);
    expect(await ranksAfterMs(SETTLE_MS)).toBe("1331");
    expect(keeper.current()?.map(({ ranks }) => ranks.get(NEAR))).toEqual([1, 2, 2, 5]);
    expect(keeper.current()?.at(-1)?.borrowedPolicies).toEqual([NEAR, COST]);
  });

  test("loses its mark with the last policy", async () => {
    const { cluster, ranksAfterMs } = await ranked();
    cluster.join(A);
    expect(await ranksAfterMs(ROUND_MS)).toBe("11331");
    cluster.lead();
    expect(await ranksAfterMs(SETTLE_MS)).toBe("-----");
    expect(cluster.loans()).toEqual([]);
  });
});
