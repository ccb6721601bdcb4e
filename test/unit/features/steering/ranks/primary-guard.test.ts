import type { ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { nearPolicy, withHostChoice } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { repeatedPutNote } from "../../../../../src/cli/placement/policies/repeated-put.js";
import { storePolicy } from "../../../../../src/features/placement/policies/policy-requests.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { MAX_REASON_LENGTH } from "../../../../../src/features/steering/notices/stored-notices.js";
import { secondHostProblems } from "../../../../../src/features/steering/ranks/primary-guard.js";
import { formatSelector, type ServiceFields } from "../../../../../src/policy/file/service-selector.js";
import { evaluator } from "../../../../harness/candidates.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { identity } from "../../../../harness/records.js";

const NAME = "near-cache";
/** The ranks of the six nodes, one digit for each, by the zones in which the target runs. */
const [NEAR_A, NEAR_B, NEAR_C, NEAR_A_AND_B] = ["113333", "331133", "333311", "111133"];
const UNRANKED = "555555";

/** Each of three zones has two nodes. The policy is a new one from --near. */
async function ranked(fields: Partial<ServiceFields> = {}) {
  const target = { service: "cache", tag: "master", ...fields };
  const bytes = nearPolicy(NAME, target);
  const cluster = new RankedCluster(["a", "a", "b", "b", "c", "c"].map((zone) => ({ zone, datacenter: zone })));
  let keeper = cluster.lead("near-*");
  const put = (content = bytes) => {
    const deps = { consul: cluster.kv, self: { identity: identity(1) }, clock: cluster.time, wasm: {} };
    return storePolicy(deps, { name: NAME, bytes: content, putBy: "test" });
  };
  const settled = async () => {
    await cluster.time.pass(90_000);
    return cluster.ranks(NAME);
  };
  await put();
  return {
    cluster,
    bytes,
    put,
    settled,
    /** Registers the target on the hosts with these indexes. */
    runOn: (...hosts: number[]) => {
      for (const i of cluster.hosts.keys())
        cluster.change(i, { runsDatabase: hosts.includes(i), tags: [target.tag ?? []].flat() });
      return settled();
    },
    keeper: () => keeper,
    status: () => keeper.status()[0],
    elect: () => void (keeper = cluster.lead("near-*")),
  };
}

describe("an instance that warns", () => {
  const passes = (node: string) => ({ node, tags: ["master"] });
  const warns = (node: string) => ({ ...passes(node), hasOwnWarning: true as const });
  const fails = (node: string) => ({ ...passes(node), checks: [{ id: "role", status: "critical" as const }] });
  async function withPrimary(tag?: string) {
    const lab = await ranked({ tag });
    const register = (...instances: Partial<ServiceInstance>[]) => {
      lab.cluster.external = instances;
      return lab.settled();
    };
    expect(await register(passes("node-2"), warns("node-4"), warns("node-5"))).toBe(NEAR_A);
    return { ...lab, register };
  }

  test("does not stand in for a primary that is down, and is followed once it passes", async () => {
    const { cluster, register, status } = await withPrimary();
    const { writes } = cluster;
    expect([await register(fails("node-2"), warns("node-4"), warns("node-5")), cluster.writes]).toEqual([
      NEAR_A,
      writes,
    ]);
    expect(status()?.problem).toContain("fails a health check on node-2");
    expect(await register(warns("node-4"), warns("node-5"))).toBe(NEAR_A);
    expect(status()?.problem).toContain("has a check that warns on node-4, node-5");
    expect(await register(fails("node-2"), warns("node-4"), passes("node-5"))).toBe(NEAR_C);
  });

  test("does not take a target without a tag to another host, even if it is alone and the leader is new", async () => {
    const { register, status, elect } = await withPrimary();
    expect(await register(warns("node-4"))).toBe(NEAR_A);
    elect();
    expect(await register(warns("node-4"))).toBe(NEAR_A);
    expect(status()?.problem).toContain("has a check that warns on node-4, so it may be a replica");
    expect([await register(warns("node-2")), status()?.problem]).toEqual([NEAR_A, undefined]);
  });

  test("stays a replica if it had the tag beside the primary, until it passes", async () => {
    const { cluster, register, status } = await withPrimary("master");
    cluster.listError = new NomadError("no-leader", "clients", "No cluster leader");
    await register(warns("node-4"));
    cluster.listError = undefined;
    expect(await register(warns("node-4"))).toBe(NEAR_A);
    expect(status()?.problem).toContain("has a check that warns on node-4, so it may be a replica");
    expect(await register(passes("node-4"))).toBe(NEAR_B);
    expect([await register(warns("node-4")), status()?.problem]).toEqual([NEAR_B, undefined]);
  });

  test("is followed if it gets the tag in a promotion, once the failed primary has gone", async () => {
    const { register } = await withPrimary("master");
    await register(passes("node-2"), { ...warns("node-4"), tags: ["standby"] });
    expect(await register(fails("node-2"), warns("node-4"))).toBe(NEAR_A);
    expect(await register(warns("node-4"))).toBe(NEAR_B);
  });
});

describe("a second host", () => {
  test.each<Partial<ServiceFields>>([{ tag: "primary" }, { tag: "rw" }, { tag: undefined }, { provider: "nomad" }])(
    "freezes the ranks near %j, until one is left",
    async (fields) => {
      const { cluster, keeper, runOn, status } = await ranked(fields);
      await runOn(0);
      const writes = cluster.writes;
      expect([await runOn(0, 2), cluster.writes, keeper().targetOf(NAME)]).toEqual([NEAR_A, writes, undefined]);
      expect(status()).toMatchObject({ hasSecondPrimary: true, warnings: [] });
      expect(status()?.problem).toMatch(
        /is on 2 hosts: node-1, node-3\. .*Remove the stale instance.*`hypercore policy put near-cache --several-hosts`/,
      );
      const ranksForMoves = keeper()
        .current()
        ?.map(({ ranks }) => ranks.get(NAME) ?? "-");
      expect(ranksForMoves).toEqual([1, 1, "-", "-", "-", "-"]);
      expect([await runOn(2), status()?.problem]).toEqual([NEAR_B, undefined]);
      expect(keeper().targetOf(NAME)?.isFollowedQuickly).toBe(true);
    },
  );

  test("is accepted neither by the first put, nor by another, nor by a new leader", async () => {
    const { put, runOn, status, elect } = await ranked();
    expect([await runOn(2, 4), status()?.hasSecondPrimary]).toEqual([UNRANKED, true]);
    await put();
    elect();
    expect([await runOn(2, 4), status()?.hasSecondPrimary]).toEqual([UNRANKED, true]);
  });

  test("is accepted with --several-hosts, and no longer with --no-several-hosts", async () => {
    const { bytes, put, runOn, status } = await ranked();
    await put(withHostChoice(NAME, bytes, true));
    expect([await runOn(0, 2), status()?.problem]).toEqual([NEAR_A_AND_B, undefined]);
    await put(withHostChoice(NAME, bytes, false));
    expect([await runOn(0, 4), status()?.hasSecondPrimary]).toEqual([NEAR_A_AND_B, true]);
  });

  test("is neither a dead host that keeps its tag, nor another instance on the same host", async () => {
    const { cluster, runOn, status } = await ranked();
    cluster.external = [
      { node: "node-3", tags: ["master"], checks: [{ id: "redis", status: "critical" }] },
      { node: "node-1", tags: ["master"] },
    ];
    expect([await runOn(0), status()?.problem, status()?.warnings]).toEqual([NEAR_A, undefined, []]);
  });

  test("is not a disconnected client in Nomad's registry, but can be one that drains", async () => {
    const { cluster, runOn, status } = await ranked({ provider: "nomad" });
    cluster.change(0, { isDrained: true });
    const withoutNode1 = (ranks: string) => ranks.slice(1).split("").map(Number);
    expect(withoutNode1(await runOn(0))).toEqual([1, 2, 2, 2, 2]);
    cluster.change(0, { isDown: true });
    await runOn(0);
    expect(status()?.problem).toContain("is on a Nomad client that is not ready: node-1.");
    expect([withoutNode1(await runOn(0, 4)), status()?.problem]).toEqual([[3, 3, 3, 1, 1], undefined]);
  });

  test("leaves room for the advice in a notice, however many hosts there are", async () => {
    const { cluster, runOn, status } = await ranked({ service: "s".repeat(63) });
    cluster.external = "abcdefghij".split("").map((letter) => ({ node: letter.repeat(60), tags: ["master"] }));
    await runOn(0);
    expect(status()?.problem).toContain("on 11 hosts");
    expect(status()?.problem?.length).toBeLessThanOrEqual(MAX_REASON_LENGTH);
  });
});

describe("secondHostProblems", () => {
  const near = (target: ServiceFields, ...tags: string[]) => evaluator({ tags, rules: { links: [target] } });
  const problems = (target: ServiceFields, policies: Parameters<typeof secondHostProblems>[1]) => {
    const places = ["kv-3", "kv-8"].map((node) => ({ node, how: "sidecar" as const, standIns: [] }));
    return secondHostProblems(NAME, policies, [{ selector: formatSelector(target), places, warnings: [] }]);
  };
  const [vault, proxy] = [{ service: "vault", tag: "Active" }, { service: "proxy" }];

  test("goes by the service's tag if the policy makes no choice", () => {
    expect(problems(vault, { spawn: near(vault) })).toHaveLength(1);
    expect(problems(proxy, { spawn: near(proxy) })).toEqual([]);
  });

  test("applies a choice only to the target of the policy that makes it", () => {
    expect(problems(proxy, { cluster: near(proxy), spawn: near(vault, "ibrl:one-host") })).toEqual([]);
    const traffic = [{ ...proxy, share: 1 }];
    const spawn = evaluator({ tags: ["ibrl:one-host"], traffic, rules: { links: [vault] } });
    expect(problems(proxy, { spawn })).toEqual([]);
    expect(problems(vault, { cluster: near(vault), spawn: near(proxy, "ibrl:several-hosts") })).toEqual([
      expect.stringContaining("add the tag ibrl:several-hosts to the cluster policy"),
    ]);
  });
});

test("a repeated put says that nothing has changed, but only of the same content", async () => {
  const { cluster, bytes } = await ranked();
  const stored = storedRecordsInConsul(cluster.kv);
  expect(await repeatedPutNote(NAME, bytes, stored)).toBe(
    "The policy near-cache was already stored, and is unchanged.",
  );
  expect(await repeatedPutNote(NAME, nearPolicy(NAME, { service: "other" }), stored)).toBeUndefined();
  expect(await repeatedPutNote("near-new", nearPolicy("near-new", { service: "cache" }), stored)).toBeUndefined();
});
