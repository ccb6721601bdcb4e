import { nearPolicy } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { repeatedPutNote } from "../../../../../src/cli/placement/policies/repeated-put.js";
import { awaitRanks } from "../../../../../src/cli/placement/policies/await-ranks.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { MAX_REASON_LENGTH } from "../../../../../src/features/steering/notices/stored-notices.js";
import type { ServiceFields } from "../../../../../src/policy/file/service-selector.js";
import { storePolicy } from "../../../../../src/features/placement/policies/policy-requests.js";
import { policyHash } from "../../../../../src/policy/stored-policy.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { identity } from "../../../../harness/records.js";

const NAME = "near-cache";

/** Each of three zones has two nodes. `primaries` are the indexes of the hosts that have the tag when it is stored. */
async function ranked(primaries: number[], fields: Partial<ServiceFields> = {}) {
  const target = { service: "cache", tag: "master", ...fields };
  const bytes = nearPolicy(NAME, target);
  const cluster = new RankedCluster("aabbcc".split("").map((zone) => ({ zone, datacenter: zone, runsDatabase: true })));
  let keeper = cluster.lead("near-*");
  const stored = {
    ...storedRecordsInConsul(cluster.kv),
    eligibility: async () => [
      { name: leaderLockKey("dc1"), value: Buffer.from(JSON.stringify({ ranks: keeper.status() })) },
    ],
  };
  const put = async () => {
    const deps = { consul: cluster.kv, self: { identity: identity(1) }, clock: cluster.time, wasm: {} };
    await storePolicy(deps, { name: NAME, bytes, putBy: "test" });
    return { name: NAME, hash: policyHash(bytes), putAtMs: cluster.time.nowMs() };
  };
  const tag = async (hosts: number[]) => {
    for (const i of cluster.hosts.keys())
      cluster.change(i, { tags: [hosts.includes(i) ? (target.tag ?? "") : "replica"] });
    await cluster.time.pass(90_000);
    return cluster.ranks(NAME);
  };
  await put();
  await tag(primaries);
  return {
    cluster,
    stored,
    put,
    tag,
    note: (content = bytes) => repeatedPutNote(NAME, content, stored),
    keeper: () => keeper,
    status: () => keeper.status()[0],
    elect: () => void (keeper = cluster.lead("near-*")),
  };
}

describe("a second primary", () => {
  test.each<Partial<ServiceFields>>([
    { tag: "primary" },
    { tag: "Master" },
    { tag: "active" },
    { tag: "leader", provider: "nomad" },
  ])("freezes the ranks near %j, until one is left", async (fields) => {
    const { cluster, keeper, tag, status } = await ranked([0], fields);
    const writes = cluster.writes;
    expect([await tag([0, 2]), cluster.writes, keeper().targetOf(NAME)]).toEqual(["113333", writes, undefined]);
    expect(status()).toMatchObject({ hasSecondPrimary: true, warnings: [] });
    expect(status()?.problem).toMatch(/on 2 hosts: node-1, node-3\. .*may still favour the old primary/);
    const ranksForMoves = keeper()
      .current()
      ?.map(({ ranks }) => ranks.get(NAME) ?? "-");
    expect(ranksForMoves?.join("")).toBe("11----");
    expect([await tag([2]), status()?.problem]).toEqual(["331133", undefined]);
    expect(keeper().targetOf(NAME)?.isFollowedQuickly).toBe(true);
  });

  test("stays frozen under a new leader, also if neither host was the primary before", async () => {
    const { tag, status, elect } = await ranked([0]);
    await tag([2, 4]);
    elect();
    expect([await tag([2, 4]), status()?.hasSecondPrimary]).toEqual(["113333", true]);
  });

  test("is neither a dead host that keeps its tag, nor another instance on the same host", async () => {
    const { cluster, tag, status } = await ranked([0]);
    cluster.external = [
      { node: "node-3", tags: ["master"], checks: [{ id: "redis", status: "critical" }] },
      { node: "node-1", tags: ["master"] },
    ];
    expect([await tag([0]), status()?.problem, status()?.warnings]).toEqual(["113333", undefined, []]);
  });

  test("does not concern another tag", async () => {
    const { tag, status } = await ranked([0], { tag: "read" });
    expect([await tag([0, 2]), status()?.problem]).toEqual(["111133", undefined]);
  });

  test("is judged from the first healthy host of a policy that was stored without any", async () => {
    const { tag, status } = await ranked([]);
    await tag([0]);
    expect([await tag([0, 2]), status()?.hasSecondPrimary]).toEqual(["113333", true]);
  });

  test("is accepted for good if it was there when the policy was stored, until a put finds one host", async () => {
    const { put, tag, status, elect } = await ranked([0, 2]);
    await tag([0]);
    elect();
    expect([await tag([0, 2]), status()?.problem]).toEqual(["111133", undefined]);
    await tag([0]);
    await put();
    await tag([0]);
    expect([await tag([0, 2]), status()?.hasSecondPrimary]).toEqual(["113333", true]);
  });

  test("is accepted by another put, which warns and waits for the new ranks", async () => {
    const { cluster, stored, put, tag, note } = await ranked([0]);
    await tag([0, 2]);
    expect(await note()).toMatch(
      /^warning: The ranks of near-cache were frozen because its target service has a second primary\./,
    );
    const progress: string[] = [];
    const done = awaitRanks({ stored, clock: cluster.time, onProgress: (text) => progress.push(text) }, await put());
    const result = done.then((warnings) => ({ warnings, ranks: cluster.ranks(NAME) }));
    await cluster.time.pass(120_000);
    expect(await result).toEqual({
      ranks: "111133",
      warnings: [
        'The service "cache" has the tag "master" on 2 hosts: node-1, node-3. IBRL prefers the nodes that are close to any of these hosts.',
        expect.stringContaining('The policy accepts several hosts with the tag "master"'),
      ],
    });
    expect(progress.join()).not.toContain("frozen");
  });

  test("leaves room for the advice in a notice, however many hosts there are", async () => {
    const { cluster, tag, status } = await ranked([0], { service: "s".repeat(63) });
    cluster.external = "abcdefghij".split("").map((letter) => ({ node: letter.repeat(60), tags: ["master"] }));
    await tag([0]);
    expect(status()?.problem).toContain("on 11 hosts");
    expect(status()?.problem?.length).toBeLessThanOrEqual(MAX_REASON_LENGTH);
  });
});

test("a repeated put says that nothing has changed, but only of the same content", async () => {
  const { note, stored } = await ranked([0]);
  expect(await note()).toBe("The policy near-cache was already stored, and is unchanged.");
  expect(await note(nearPolicy(NAME, { service: "other" }))).toBeUndefined();
  expect(await repeatedPutNote("near-new", nearPolicy("near-new", { service: "cache" }), stored)).toBeUndefined();
});
