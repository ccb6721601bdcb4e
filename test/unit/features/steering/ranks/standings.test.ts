import { PREFER_ZONE_TAG, RANK_BY_DATACENTER_TAG } from "../../../../../src/policy/file/policy-fields.js";
import { sitesOf } from "../../../../../src/features/steering/ranks/standings.js";
import { linkedView, linkReportAbout } from "../../../../harness/links.js";
import { fullView } from "../../../../harness/node-views.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

const SETTLE_MS = 90_000;

/** In a young cluster, no node's reputation counts. */
function oldCluster(specs: readonly HostSpec[]): RankedCluster {
  const cluster = new RankedCluster(specs);
  for (const [i, host] of cluster.hosts.entries())
    host.signed = fullView({ name: host.name, key: i + 1, beacon: { sequence: 10_000 } }) as typeof host.signed;
  return cluster;
}

describe("sitesOf", () => {
  test("takes a node's signed zone, or else its client's datacenter", () => {
    const nodes = [
      linkedView(1, [linkReportAbout(2)], { nomadNodeId: "one", zone: "eu-1a" }),
      linkedView(2, [linkReportAbout(1)], { nomadNodeId: "two" }),
    ];
    const sites = sitesOf({ nodes, clients: ["one", "two"].map((id) => ({ id, datacenter: "fra" })), nowMs: NOW_MS });
    expect(nodes.map(({ name }) => sites.of(name)?.zone)).toEqual(["eu-1a", "fra"]);
  });
});

describe("standingsOf", () => {
  test("ties the database's host with its neighbours under a flat price, and says why", async () => {
    const cluster = new RankedCluster([true, false, false].map((runsDatabase) => ({ runsDatabase, usdPerGb: 0.03 })));
    const keeper = cluster.lead("near-db");
    await cluster.time.pass(SETTLE_MS);
    expect(cluster.ranks("near-db")).toBe("111");
    expect(keeper.status()[0]?.warnings).toEqual([
      expect.stringMatching(/tie.*all nodes are in one zone.*"zone" in the meta of every Nomad client/),
    ]);
  });

  describe("explains a tie", () => {
    /** Each zone has two nodes, of which the first runs an instance. The zones are as close as neighbours. */
    async function warningsFor(specOf: (zone: string) => HostSpec, ...targets: object[]) {
      const cluster = new RankedCluster(
        ["a", "b", "c"].flatMap((zone) => [{ runsDatabase: true, tags: [zone], ...specOf(zone) }, specOf(zone)]),
      );
      const scoring = { link_weight: 1, ranges: { link_ms: { best: 0, worst: 50 } }, decimals: 2 };
      const links = targets.map((target) => ({ max_latency_ms: 400, ...target }));
      await cluster.store("near", { tags: [PREFER_ZONE_TAG], rules: { links }, scoring });
      const keeper = cluster.lead("near");
      await cluster.time.pass(SETTLE_MS);
      expect(cluster.ranks("near")).toBe("111111");
      return keeper.status()[0]?.warnings.join(" ");
    }
    const MYSQL = { service: "mysql", tag: "b" };

    test("of two targets with the command for one", async () => {
      const text = await warningsFor(
        (label) => ({ label }),
        { ...MYSQL, provider: "nomad" },
        { service: "redis", tag: "c" },
      );
      expect(text).toContain("the most round trips");
      expect(text).toContain(
        "`hypercore policy put near-only-mysql --near b.mysql --provider nomad --namespace default`",
      );
      expect(text).not.toContain("meta");
    });

    test.each(["label", "datacenter"])("of a proxy in every %s without advising tags or labels", async (source) => {
      const text = await warningsFor((zone) => ({ [source]: zone, tags: ["tcp"] }), { service: "pgbouncer" });
      expect(text).toContain("create a policy for the database behind it");
      expect(text).not.toMatch(/meta|tags/);
    });

    test("with labels only if they are missing", async () => {
      expect(await warningsFor((datacenter) => ({ datacenter }), MYSQL)).toContain("nomad node meta apply");
      expect(await warningsFor(() => ({ label: "a" }), MYSQL)).toBe(
        "All healthy nodes tie. As far as IBRL can tell, all nodes are in one zone.",
      );
    });
  });

  test("gives each datacenter its own best nodes once the policy has the tag", async () => {
    const prices = [0.01, 0.01, 0.4, 0.5];
    const cluster = new RankedCluster(prices.map((usdPerGb, i) => ({ usdPerGb, datacenter: i < 2 ? "a" : "b" })));
    const keeper = cluster.lead("cheap");
    const rankWith = async (...tags: string[]) => {
      await cluster.store("cheap", { tags, scoring: { price_weight: 1 } });
      await cluster.time.pass(SETTLE_MS);
      return [cluster.ranks("cheap"), keeper.scopeOf("cheap").isByDatacenter];
    };
    expect(await rankWith()).toEqual(["1134", false]);
    expect(await rankWith(RANK_BY_DATACENTER_TAG)).toEqual(["1112", true]);
  });

  test.each([
    { policy: "cost-optimized", expected: "11333333" },
    { policy: "low-latency", expected: "11111111" },
    { policy: "balanced", expected: "55111111" },
  ])("by $policy, ranks two cheap nodes without a reputation $expected", async ({ policy, expected }) => {
    const hosts = Array.from({ length: 8 }, (_, i) => ({ usdPerGb: i < 2 ? 0.02 : 0.08, isNew: i < 2 }));
    const cluster = oldCluster(hosts);
    cluster.lead(policy);
    await cluster.time.pass(20_000);
    expect(cluster.ranks(policy)).toBe(expected);
  });

  test("ties a new node with its equals, unless a rule needs its reputation", async () => {
    const cluster = oldCluster([{ isNew: true }, {}, {}, {}, {}]);
    const scoring = { latency_weight: 9, reputation_weight: 1 };
    await cluster.store("light", { scoring });
    await cluster.store("ruled", { scoring, rules: { min_reputation_score: 0.5 } });
    cluster.lead("light", "ruled");
    await cluster.time.pass(20_000);
    expect(cluster.ranks("light")).toEqual("11111");
    expect(cluster.ranks("ruled")).toEqual("51111");
  });

  test.each([1, 2, 3])("ranks a cluster of %i without prices or reputations", async (length) => {
    const cluster = new RankedCluster(Array.from({ length }, () => ({ isNew: true })));
    // A node measures its network only with peers.
    for (const host of cluster.hosts)
      host.signed = fullView({
        name: host.name,
        key: cluster.hosts.indexOf(host) + 1,
        without: ["latency", "jitterUs", "lossRatio"],
      }) as typeof host.signed;
    cluster.lead("cost-optimized");
    await cluster.time.pass(20_000);
    expect(cluster.ranks("cost-optimized")).toBe("1".repeat(length));
  });
});
