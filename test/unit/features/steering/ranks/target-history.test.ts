import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { nearPolicy } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { targetHistoryKey } from "../../../../../src/features/steering/ranks/target-history.js";
import type { ServiceFields } from "../../../../../src/policy/file/service-selector.js";
import { policyNameKey } from "../../../../../src/policy/stored-policy.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

const NAME = "near-pg";
const KEY = targetHistoryKey("dc1");
const PRIMARY = { service: "postgres", tag: "primary" };
const DNS_NAME = { service: "db.example.com", subnets: ["a=10.0.1.0/24", "b=10.0.2.0/24", "c=10.0.3.0/24"] };
const NO_LEADER = new ConsulError("no-leader", "kv", "Consul has no leader");

/** Each of three zones has two nodes, and the primary is in the first zone. */
async function ranked(target: ServiceFields = PRIMARY) {
  const cluster = new RankedCluster(
    ["a", "b", "c"].flatMap((zone) => [
      { zone, datacenter: zone, runsDatabase: true },
      { zone, datacenter: zone },
    ]),
  );
  const failOver = (zone: number) => {
    for (const one of [0, 1, 2]) cluster.change(2 * one, { tags: [one === zone ? "primary" : "replica"] });
    cluster.dnsAnswer = [`10.0.${zone + 1}.9`];
  };
  const store = (near: ServiceFields) =>
    cluster.store(NAME, JSON.parse(Buffer.from(nearPolicy(NAME, near)).toString()) as object);
  const ranksAfterSeconds = async (seconds: number) => {
    await cluster.time.pass(seconds * 1000);
    return cluster.ranks(NAME);
  };
  failOver(0);
  await store(target);
  const keeper = cluster.lead("near-*");
  expect(await ranksAfterSeconds(90)).toBe("113333");
  const countWrites = () => cluster.kv.writes.filter(({ set }) => set.includes(KEY)).length;
  return { cluster, keeper, failOver, store, ranksAfterSeconds, countWrites };
}

describe("TargetHistory", () => {
  test("lets a new leader skip the hold-down for a failover that no leader has seen", async () => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked();
    failOver(1);
    const next = cluster.lead("near-*");
    expect(await ranksAfterSeconds(20)).toBe("331133");
    expect(next.targetOf(NAME)?.isFollowedQuickly).toBe(true);
  });

  test("tells a new leader of the last failover, and is written only when the target moves", async () => {
    const { cluster, keeper, failOver, ranksAfterSeconds, countWrites } = await ranked();
    failOver(2);
    await ranksAfterSeconds(60);
    const before = keeper.targetOf(NAME);
    const next = cluster.lead("near-*");
    await ranksAfterSeconds(60);
    expect([next.targetOf(NAME), countWrites()]).toEqual([before, 2]);
    expect(before).toMatchObject({ isFollowedQuickly: true, lastMove: { selector: "postgres[tag=primary]" } });
  });

  test("counts the failovers under all leaders towards flapping", async () => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked();
    const isFlapping = [];
    for (const zone of [1, 2, 0]) {
      failOver(zone);
      const next = cluster.lead("near-*");
      await ranksAfterSeconds(60);
      isFlapping.push(next.targetOf(NAME)?.flapsUntilMs !== undefined);
    }
    expect(isFlapping).toEqual([false, false, true]);
  });

  test("does not count a change of the policy's tag as a failover", async () => {
    const { cluster, store, ranksAfterSeconds } = await ranked();
    cluster.change(2, { tags: ["standby"] });
    await store({ service: "postgres", tag: "standby" });
    const next = cluster.lead("near-*");
    expect(await ranksAfterSeconds(20)).toBe("113333");
    expect(next.targetOf(NAME)?.isFollowedQuickly).toBe(false);
  });

  test.each<[string, (kv: RankedCluster["kv"]) => unknown]>([
    ["is missing", (kv) => kv.kvDelete(KEY)],
    ["is not JSON", (kv) => kv.kvPut(KEY, "{")],
    ["has an invalid entry", (kv) => kv.kvPut(KEY, JSON.stringify({ policies: [{ policy: NAME, moves: 7 }] }))],
    [
      "cannot be read",
      (kv) => {
        const get = kv.kvGet.bind(kv);
        kv.kvGet = (key) => (key === KEY ? Promise.reject(NO_LEADER) : get(key));
      },
    ],
  ])("changes the ranks after the hold-down if the value %s", async (_, damage) => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked();
    await damage(cluster.kv);
    failOver(1);
    cluster.lead("near-*");
    expect([await ranksAfterSeconds(20), await ranksAfterSeconds(70)]).toEqual(["113333", "331133"]);
  });

  test("repeats a failed read, and does not overwrite the value meanwhile", async () => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked();
    const get = cluster.kv.kvGet.bind(cluster.kv);
    cluster.kv.kvGet = (key) => (key === KEY ? Promise.reject(NO_LEADER) : get(key));
    failOver(1);
    cluster.lead("near-*");
    await ranksAfterSeconds(15);
    cluster.kv.kvGet = get;
    expect(await ranksAfterSeconds(20)).toBe("331133");
  });

  test.each([
    ["fails", 0],
    ["hangs", 100_000],
  ])("delays no rank if a write %s, and repeats the write", async (_, hangsMs) => {
    const { cluster, failOver, ranksAfterSeconds, countWrites } = await ranked();
    const put = cluster.kv.kvPut.bind(cluster.kv);
    cluster.kv.kvPut = async () => {
      await cluster.time.sleep(hangsMs);
      throw NO_LEADER;
    };
    failOver(1);
    expect(await ranksAfterSeconds(20)).toBe("331133");
    failOver(2);
    expect([await ranksAfterSeconds(20), countWrites()]).toEqual(["333311", 1]);
    cluster.kv.kvPut = put;
    await ranksAfterSeconds(100);
    expect(countWrites()).toBe(2);
  });

  test("is not written without the lock, and is deleted with the last policy", async () => {
    const { cluster, failOver, ranksAfterSeconds, countWrites } = await ranked();
    cluster.holdsLock = false;
    failOver(1);
    await ranksAfterSeconds(30);
    expect(countWrites()).toBe(1);
    cluster.holdsLock = true;
    await cluster.kv.kvDelete(policyNameKey(NAME));
    await ranksAfterSeconds(30);
    expect(cluster.kv.entries.has(KEY)).toBe(false);
  });

  test("keeps a new leader from taking one stale DNS answer for a failover", async () => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked(DNS_NAME);
    const writes = cluster.writes;
    failOver(1);
    const next = cluster.lead("near-*");
    await ranksAfterSeconds(15);
    expect(next.status()[0]?.targets?.[0]?.places).toMatchObject([{ zone: "a", address: "10.0.1.9" }]);
    failOver(0);
    await ranksAfterSeconds(90);
    expect([cluster.writes, next.targetOf(NAME)?.isFollowedQuickly]).toEqual([writes, false]);
  });

  test("lets a new leader follow a DNS name as soon as its answers have settled", async () => {
    const { cluster, failOver, ranksAfterSeconds } = await ranked(DNS_NAME);
    failOver(1);
    cluster.lead("near-*");
    expect(await ranksAfterSeconds(50)).toBe("331133");
  });
});
