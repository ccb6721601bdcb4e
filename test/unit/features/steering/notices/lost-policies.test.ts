import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { LostPolicies, type LostPoliciesDeps } from "../../../../../src/features/steering/notices/lost-policies.js";
import {
  noticesKey,
  readNotices,
  type StoredNotices,
} from "../../../../../src/features/steering/notices/stored-notices.js";
import { readWrittenPolicies } from "../../../../../src/features/steering/ranks/policies/written-policies.js";
import { rankAttribute, rankKey } from "../../../../../src/features/steering/ranks/rank.js";
import { policyNameKey } from "../../../../../src/policy/stored-policy.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";

const { signal } = new AbortController();
const NAME = "cheap.v_2";
const POLICY = { name: "cheap", mode: "enforce", scoring: { price_weight: 1 } };

/** Starts a leader beside one job that names the policies in `job.uses`. */
function led(names = ["cost-optimized", "c*"], hosts: HostSpec[] = [{}, {}, {}]) {
  const cluster = new RankedCluster(hosts);
  const job = { uses: [NAME, "cost-optimized"], isReadable: true, searches: 0 };
  const jobsNaming: LostPoliciesDeps["userJobs"]["jobsNaming"] = async (_attribute, _options, onJob) => {
    job.searches += 1;
    if (!job.isReadable) throw new NomadError("unreachable", "jobs", "cannot reach Nomad");
    onJob?.(
      { namespace: "default", jobId: "api" },
      { Constraints: job.uses.map((one) => ({ LTarget: rankAttribute(one) })) },
    );
    return [];
  };
  let lost: LostPolicies;
  let entries: StoredNotices["frozenRanks"] = [];
  const elect = () => {
    const keeper = cluster.lead(...names);
    lost = new LostPolicies({
      names,
      inventory: () => keeper.inventory(),
      userJobs: { jobsNaming },
      clock: cluster.time,
    });
  };
  const dueAfter = async (minutes: number) => {
    for (let round = 0; round < minutes * 3; round++) {
      entries = await lost.review(entries, signal);
      await cluster.time.pass(20_000);
    }
    return entries.filter(({ isDue }) => isDue).map(({ policy }) => policy);
  };
  elect();
  const store = async (entry: object) => {
    await cluster.kv.kvPut(noticesKey("dc1"), JSON.stringify({ frozenRanks: [entry] }));
    entries = (await readNotices(cluster.kv, "dc1")).notices.frozenRanks;
  };
  return { cluster, job, elect, dueAfter, store };
}

async function restored(names?: string[]) {
  const all = led(names);
  const { cluster, job, dueAfter } = all;
  await cluster.store(NAME, POLICY);
  expect([await dueAfter(2), job.searches]).toEqual([[], 0]);
  await cluster.kv.kvDelete(policyNameKey(NAME));
  await (await readWrittenPolicies(cluster.kv, "dc1", signal)).store([]);
  expect(await dueAfter(2)).toEqual([NAME]);
  return all;
}

describe("LostPolicies", () => {
  test.each([["cost-optimized", "c*"], [NAME], [NAME, "*"]].map((names) => ({ names })))(
    "reports a lost policy of $names, whose ranks stay, until it is stored again",
    async ({ names }) => {
      const { cluster, job, dueAfter } = await restored(names);
      expect([await dueAfter(6), cluster.ranks(NAME), job.searches]).toEqual([[NAME], "111", 3]);
      await cluster.store(NAME, POLICY);
      expect(await dueAfter(1)).toEqual([]);
    },
  );

  test("ends the report when no job names the policy, and then searches rarely", async () => {
    const { job, dueAfter } = await restored();
    job.uses = [`${NAME}0`];
    expect(await dueAfter(3)).toEqual([]);
    expect([await dueAfter(20), job.searches]).toEqual([[], 3]);
  });

  test("keeps the report under a new leader that cannot read the jobs, and without sidecars", async () => {
    const { cluster, job, elect, dueAfter } = await restored();
    job.isReadable = false;
    elect();
    expect(await dueAfter(4)).toEqual([NAME]);
    job.isReadable = true;
    for (const index of cluster.hosts.keys()) cluster.change(index, { lacksSidecar: true });
    expect(await dueAfter(4)).toEqual([NAME]);
  });

  test.each([
    ["in other words", { reason: "The policy is gone.", isLost: true }],
    [
      "of release 0.16",
      {
        reason:
          "Consul KV no longer has this policy, but a job uses its old ranks. Store it again with `hypercore policy put FILE`.",
      },
    ],
  ])("continues a report %s, so that it is not sent again", async (_, why) => {
    const { job, elect, dueAfter, store } = await restored();
    await store({ policy: NAME, sinceMs: 1, isDue: true, ...why });
    job.isReadable = false;
    elect();
    expect(await dueAfter(1)).toEqual([NAME]);
  });

  test("ignores a listed name that means a shipped policy, or that has never had ranks", async () => {
    const { cluster, job, dueAfter } = led(["cost-optimized", NAME]);
    expect([await dueAfter(3), cluster.ranks("cost-optimized"), job.searches]).toEqual([[], "111", 0]);
  });

  test("ignores a policy that is being removed", async () => {
    const { cluster, job, dueAfter } = led();
    await cluster.store(NAME, POLICY);
    await dueAfter(1);
    await cluster.kv.kvDelete(policyNameKey(NAME));
    expect([await dueAfter(2), cluster.ranks(NAME), job.searches]).toEqual([[], "---", 0]);
  });

  test.each([
    { title: "a ready client with a sidecar", due: [NAME] },
    { title: "a client that is down", host: { isDown: true } },
    { title: "a client without a sidecar", host: { lacksSidecar: true } },
    { title: "a policy that no pattern matches", names: ["near-*"] },
    { title: "a policy beyond the limit", stored: [...Array.from({ length: 16 }, (_, i) => `c${i}`), NAME] },
  ])("judges the rank of $title", async ({ host = {}, names, stored = [], due = [] }) => {
    const { cluster, dueAfter } = led(names);
    for (const name of stored) await cluster.store(name, POLICY);
    cluster.join(host, { [rankKey(NAME)]: "1" });
    cluster.change(3, { lacksSidecar: false, ...host });
    expect(await dueAfter(2)).toEqual(due);
  });
});
