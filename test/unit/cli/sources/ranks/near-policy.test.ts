import { awaitRanks } from "../../../../../src/cli/sources/ranks/await-ranks.js";
import { existingNearPolicy, nearPolicy, parseNear } from "../../../../../src/cli/sources/ranks/near-policy.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { verifyStoredPolicy } from "../../../../../src/policy/stored-policy.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

const fileNear = (near: string) =>
  JSON.parse(Buffer.from(nearPolicy("near-pg", parseNear(near, {}))).toString()) as object;
const twoZones = () =>
  new RankedCluster(["a", "b"].flatMap((zone) => [{ zone, runsDatabase: true, tags: [zone] }, { zone }]));

describe("parseNear", () => {
  test.each([
    ["orders", { service: "orders" }],
    ["master.pg_15.service.consul", { service: "pg_15", tag: "master" }],
    ["v1.2.redis", { service: "redis", tag: "v1.2" }],
  ])("stores %s in separate fields, for latency and for price", (near, fields) => {
    expect(fileNear(near)).toMatchObject({ traffic: [fields], rules: { links: [fields] } });
  });

  test.each(["", "db.", ".db", "a b.db", "db:5432", "db.service.dc2.consul"])("refuses %j", (near) => {
    expect(() => parseNear(near, {})).toThrow("is not SERVICE or TAG.SERVICE");
  });
});

describe("existingNearPolicy", () => {
  test("keeps an edited policy with the same target, and refuses a stored or shipped one with another", async () => {
    const cluster = twoZones();
    await cluster.store("near-pg", { ...fileNear("a.pg"), description: "edited" });
    const existing = (name: string, near: string) =>
      existingNearPolicy(name, parseNear(near, {}), storedRecordsInConsul(cluster.kv));
    expect(await existing("near-new", "pg")).toBeUndefined();
    expect(Buffer.from((await existing("near-pg", "a.pg")) ?? []).toString()).toContain("edited");
    await expect(existing("near-pg", "b.pg")).rejects.toThrow(/target pg\[tag=a\].*--force/);
    await expect(existing("low-latency", "pg")).rejects.toThrow("no service as its target");
  });
});

describe("awaitRanks", () => {
  /** Stores the policy, and returns the ranks that Nomad shows when the wait ends. */
  async function put(cluster: RankedCluster, status: (() => readonly object[]) | undefined, near: string) {
    await cluster.store("near-pg", fileNear(near));
    const document = await storedRecordsInConsul(cluster.kv).policy("near-pg");
    const verified = verifyStoredPolicy("near-pg", document ?? new Uint8Array());
    if (!verified.ok) throw new Error(verified.detail);
    const eligibility = async () =>
      status ? [{ name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify({ ranks: status() })) }] : [];
    const clock = { monoMs: () => cluster.time.monoMs(), sleep: (ms: number) => cluster.time.pass(ms) };
    await awaitRanks({ stored: { eligibility }, clock, onProgress: () => {} }, verified.signed.record);
    return cluster.ranks("near-pg");
  }

  test("reports a typo, and ends only when Nomad shows the ranks of the newest target", async () => {
    const cluster = twoZones();
    const keeper = cluster.lead("near-*");
    const status = () => keeper.status();
    await expect(put(cluster, status, "x.pg")).rejects.toThrow("Its tags: a, b.");
    expect(await put(cluster, status, "a.pg")).toBe("1133");
    expect(await put(cluster, status, "b.pg")).toBe("3311");
    cluster.failedUpdates = [{ namespace: "default", jobId: "logs", pool: "default", datacenters: ["*"] }];
    await expect(put(cluster, status, "a.pg")).rejects.toThrow("failed update of the system job logs");
  });

  test.each([
    ["There is no placement leader", undefined],
    ["to --nomad-policies on each placer", [{ policy: "far-*" }]],
    ["at most 16", [{ policy: "near-*", problem: "at most 16" }]],
    ["release 0.6", [{ policy: "near-pg" }]],
  ])("gives up: %s", async (reason, status) => {
    await expect(put(twoZones(), status && (() => status), "a.pg")).rejects.toThrow(reason);
  });
});
