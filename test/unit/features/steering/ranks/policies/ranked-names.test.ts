import { removePolicy } from "../../../../../../src/features/steering/ranks/policies/remove-policy.js";
import { RankedCluster } from "../../../../../harness/ranked-cluster.js";

const CHEAP_ONLY = { rules: { max_price_per_gb: 0.05 } };
const twoNodes = () => new RankedCluster([{ usdPerGb: 0.01 }, { usdPerGb: 0.09 }]);

function remove(
  { kv }: RankedCluster,
  name: string,
  { jobs = [] as string[], names = [] as string[], ranks = [] as readonly object[] } = {},
) {
  const lock = { name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify({ ranks })) };
  const stored = { eligibility: async () => [lock] };
  const userJobs = { jobsNaming: async () => jobs.map((jobId) => ({ jobId, namespace: "shop" })) };
  return removePolicy({ consul: kv, stored, userJobs, names }, name, new AbortController().signal);
}

describe("a pattern in --nomad-policies", () => {
  test("matches 16 stored policies, and a further one displaces none", async () => {
    const cluster = twoNodes();
    const keeper = cluster.lead("team-*");
    const names = Array.from({ length: 16 }, (_, i) => `team-z${i}`);
    for (const name of [...names, "other"]) await cluster.store(name, CHEAP_ONLY);
    await cluster.time.pass(60_000);
    await cluster.store("team-a", CHEAP_ONLY);
    await cluster.time.pass(60_000);
    expect(names.map((name) => cluster.ranks(name))).toEqual(names.map(() => "19"));
    expect(cluster.ranks("team-a")).toEqual("--");
    expect(cluster.ranks("other")).toEqual("--");
    expect(keeper.status().at(-1)).toMatchObject({ policy: "team-*", problem: expect.stringMatching(/16.*team-a/) });
    await remove(cluster, "team-z3");
    await cluster.time.pass(60_000);
    expect(cluster.ranks("team-a")).toEqual("19");
    expect(cluster.ranks("team-z3")).toEqual("--");
  });

  test("takes over a name that was literal, without a write to a client", async () => {
    const cluster = twoNodes();
    await cluster.store("team-a", CHEAP_ONLY);
    for (const entry of ["team-a", "team-*"]) {
      cluster.lead("low-latency", entry);
      await cluster.time.pass(60_000);
    }
    const { value } = await cluster.kv.kvGet("ibrl/v1/placement/dc1/ranks");
    expect(Buffer.from(value?.value ?? []).toString()).toBe('{"policies":["low-latency","team-a"]}');
    expect(cluster.ranks("team-a")).toEqual("19");
    expect(cluster.writes).toEqual(2);
  });

  test("removes no key while the stored policies cannot be listed", async () => {
    const cluster = twoNodes();
    await cluster.store("team-a", CHEAP_ONLY);
    const keeper = cluster.lead("*");
    await cluster.time.pass(60_000);
    cluster.kv.kvList = () => Promise.reject(new Error("no leader"));
    await cluster.time.pass(60_000);
    expect([cluster.ranks("team-a"), keeper.status()[0]]).toMatchObject([
      "19",
      { policy: "team-a", problem: "no leader" },
    ]);
  });
});

describe("removePolicy", () => {
  test("refuses a policy that a job or the setting names, and otherwise keeps only its bytes", async () => {
    const cluster = twoNodes();
    await cluster.store("cheap", CHEAP_ONLY);
    await expect(remove(cluster, "cheap", { jobs: ["api"] })).rejects.toThrow("used by api (namespace shop)");
    await expect(remove(cluster, "cheap", { names: ["cheap"] })).rejects.toThrow("cheap is listed in --nomad-policies");
    await remove(cluster, "cheap");
    expect([...cluster.kv.entries.keys()]).toEqual([expect.stringMatching(/[0-9a-f]{64}$/)]);
    await expect(remove(cluster, "cheap")).rejects.toMatchObject({ code: "not-found" });
  });

  test.each([
    { name: "cheap", entries: ["cheap"], jobs: [], expected: "cheap is listed in --nomad-policies" },
    { name: "cheap", entries: ["cheap", "*"], jobs: [], expected: "cheap is listed in --nomad-policies" },
    { name: "cheap", entries: ["cost-optimized", "*"], jobs: [], expected: "removed" },
    { name: "cost-optimized", entries: ["cost-optimized", "*"], jobs: ["api"], expected: "removed" },
    { name: "low-latency", entries: ["cost-optimized", "*"], jobs: ["api"], expected: "used by api" },
  ])(
    "of $name, with a leader that has $entries and the jobs $jobs: $expected",
    async ({ name, entries, jobs, expected }) => {
      const cluster = twoNodes();
      await cluster.store(name, CHEAP_ONLY);
      const keeper = cluster.lead(...entries);
      await cluster.time.pass(30_000);
      const removal = remove(cluster, name, { jobs, ranks: keeper.status() });
      expect(await removal.then(() => "removed", String)).toContain(expected);
    },
  );
});
