import { RANK_BY_DATACENTER_TAG } from "../../../../../src/policy/file/policy-fields.js";
import { sitesOf } from "../../../../../src/features/steering/ranks/standings.js";
import { linkedView, linkReportAbout } from "../../../../harness/links.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

const SETTLE_MS = 90_000;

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
    expect(keeper.status()[0]?.warnings).toEqual([expect.stringMatching(/tie.*equally near.*"zone"/)]);
  });

  test("gives each datacenter its own best nodes once the policy has the tag", async () => {
    const prices = [0.01, 0.01, 0.4, 0.5];
    const cluster = new RankedCluster(prices.map((usdPerGb, i) => ({ usdPerGb, datacenter: i < 2 ? "a" : "b" })));
    const keeper = cluster.lead("cheap");
    const rankWith = async (...tags: string[]) => {
      await cluster.store("cheap", { tags, scoring: { price_weight: 1 } });
      await cluster.time.pass(SETTLE_MS);
      return [cluster.ranks("cheap"), keeper.isRankedByDatacenter("cheap")];
    };
    expect(await rankWith()).toEqual(["1134", false]);
    expect(await rankWith(RANK_BY_DATACENTER_TAG)).toEqual(["1112", true]);
  });
});
