/** Tests in virtual time how the placement leader ranks a zone that loses packets, and that jobs leave it. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { sitesOf } from "../../../../../src/features/steering/ranks/standings.js";
import { lossyBoundaryWarning, withLossyZones } from "../../../../../src/features/steering/explain/lossy-zones.js";
import { nodesWithWarnings } from "../../../../../src/policy/node-warnings.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

const [NEAR, COST] = ["near-db", "cheap"];
const SETTLE_MS = 90_000;
const labelled = (zone: string): HostSpec => ({ zone, label: zone });
const inDatacenter = (zone: string): HostSpec => ({ zone, datacenter: zone });
/** Returns true for the links between one of these zones and any other. */
const around =
  (zones: string) =>
  ({ zone: a = "" }: HostSpec, { zone: b = "" }: HostSpec) =>
    a !== b && (zones.includes(a) || zones.includes(b));

/** `zones` has one letter for each client. The database runs on the first one. */
async function ranked(zones: string, specOf = labelled) {
  const cluster = new RankedCluster(zones.split("").map(specOf));
  cluster.change(0, { runsDatabase: true });
  await cluster.store(COST, { scoring: { price_weight: 1 } });
  const keeper = cluster.lead(NEAR, COST);
  await cluster.time.pass(SETTLE_MS);
  const lose = async (losesPackets: RankedCluster["losesPackets"], forMs = SETTLE_MS) => {
    cluster.losesPackets = losesPackets;
    cluster.resample(0);
    await cluster.time.pass(forMs);
    return cluster.ranks(NEAR);
  };
  return { cluster, keeper, lose };
}

describe.each([
  ["labels", labelled],
  ["Nomad datacenters", inDatacenter],
])("a lossy zone among zones that are %s", (_, specOf) => {
  test.each([
    ["the smallest", "aaabbbcc", "c", "11133366"],
    ["the largest", "aabbccccc", "c", "113366666"],
    ["as large as the two others, which have one client each", "abcc", "c", "1266"],
    ["a single client", "aabbc", "c", "11336"],
    [
      "one of many nodes that probe only some peers",
      "a".repeat(12) + "b".repeat(12) + "c".repeat(12),
      "c",
      /^1{12}3{12}6{12}$/,
    ],
  ])("gets rank 6 if it is %s", async (_name, zones, lossy, ranks) => {
    const { lose } = await ranked(zones, specOf);
    expect(await lose(around(lossy))).toMatch(ranks);
  });

  test.each([
    ["there are only two zones", "aaacc", "c"],
    ["the target is inside", "aabbcc", "a"],
    ["the other zones do not reach each other well", "aaaaabbcc", "abc"],
  ])("keeps its ranks if %s", async (_name, zones, lossy) => {
    const { cluster, lose } = await ranked(zones, specOf);
    const before = cluster.ranks(NEAR);
    expect(await lose(around(lossy))).toBe(before);
  });

  test.each([
    ["one", [1, 3, 5], ["stop api-2"]],
    ["two", [1, 5, 6], ["stop api-1", "stop api-2"]],
  ])("is left after five minutes by a group with %s of its three allocations there", async (_count, onNodes, stops) => {
    const { cluster, keeper, lose } = await ranked("aabbcc", specOf);
    const model = new EligibilityModel(6);
    for (const [i, { datacenter = "dc1" }] of cluster.hosts.entries()) model.client(i + 1).datacenter = datacenter;
    const Meta = { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" };
    const group = { Affinities: rankAffinities("near") };
    const job = model.addJobOnNodes("api", onNodes, {
      hasMeta: false,
      followsRanks: true,
      group,
      fields: { Meta, Datacenters: ["*"] },
    });
    await lose(around("c"));
    model.startFollowingLeader();
    const passSeconds = async (seconds: number) => {
      for (let passed = 0; passed < seconds; passed += 10) {
        // The client in zone b stays out, so that only the loss is a reason to move.
        model.ranks = keeper.current()?.map(({ ranks }, i) => (i === 2 ? 5 : ranks.get(NEAR)) as Rank);
        await model.passSeconds(10);
        await cluster.time.pass(10_000);
        for (const one of job.allocations) one.isHealthy = one.isLive;
      }
      return model.calls.toSorted();
    };
    expect(await passSeconds(290)).toEqual([]);
    expect(await passSeconds(30)).not.toEqual([]);
    expect(await passSeconds(120)).toEqual(stops);
    expect(model.ineligibleNodes).toEqual([]);
  });
});

describe("a lossy zone", () => {
  test("has no side, changes no other policy and no warning, and gets its rank back after the repair", async () => {
    const { cluster, lose } = await ranked("aabbcc");
    expect(await lose(around("c"), 50_000)).toBe("113333");
    expect([await lose(around("c")), cluster.sides(NEAR), cluster.ranks(COST)]).toEqual([
      "113366",
      "near near far far none none",
      "111111",
    ]);
    expect(nodesWithWarnings(cluster.resample(0), NOW_MS).size).toBe(0);
    expect(await lose(undefined)).toBe("113333");
  });

  test("gets rank 6 without a hold-down when the target fails over to another zone", async () => {
    const { cluster, lose } = await ranked("aabbcc");
    expect(await lose(around("a"))).toBe("113333");
    cluster.change(0, { runsDatabase: false });
    cluster.change(2, { runsDatabase: true });
    await cluster.time.pass(20_000);
    expect(cluster.ranks(NEAR)).toBe("661133");
  });

  test("can be one of two, if the zones have labels", async () => {
    const { lose } = await ranked("aabbeeccdd");
    expect(await lose(around("cd"))).toBe("1133336666");
  });

  test("is not a few of its nodes", async () => {
    const { cluster, lose } = await ranked("aabbcccc");
    const rack: HostSpec[] = cluster.hosts.slice(-2);
    expect(await lose((a, b) => rack.includes(a) !== rack.includes(b))).toBe("11333333");
  });
});

describe("the words for a lossy boundary", () => {
  async function viewOf(zones: string, specOf: typeof labelled) {
    const { cluster, keeper, lose } = await ranked(zones, specOf);
    await lose(around("c"));
    const [nodes, clients = []] = [cluster.resample(0), keeper.current()];
    return { nodes, clients, ...sitesOf({ nodes, clients, nowMs: NOW_MS }) };
  }

  test.each([
    [
      "aabbcc",
      /^The connection between zone c and the other zones \(a, b\) has lost packets since .* loss\)\. The clients of zone c get rank 6/,
    ],
    [
      "aaacc",
      /^The connection between zone c and zone a has lost packets since .*\. The clients' ranks are not affected/,
    ],
  ])("name the datacenters of the cluster %s", async (zones, text) => {
    const { lossyBoundaries } = await viewOf(zones, inDatacenter);
    expect(lossyBoundaries.map(lossyBoundaryWarning)).toEqual([expect.stringMatching(text)]);
  });

  test("are the fault of each of the zone's clients that has rank 6", async () => {
    const { nodes, lossyBoundaries } = await viewOf("aabbcc", labelled);
    const clients = [3, 5, 6].map((n) => ({ id: `node-${n}`, rank: (n === 6 ? 3 : 6) as Rank }));
    expect([...withLossyZones(new Map(), lossyBoundaries, nodes, clients)]).toEqual([
      ["node-5", expect.stringContaining("the connection between zone c and")],
    ]);
  });
});
