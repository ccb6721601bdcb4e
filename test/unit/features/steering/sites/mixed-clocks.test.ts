import { nearPolicy } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";

const NAME = "policy";
const POLICIES = {
  near: JSON.parse(Buffer.from(nearPolicy(NAME, { service: "db" })).toString()) as object,
  steady: { version: 2, name: NAME, scoring: { latency_weight: 1, jitter_weight: 1 } },
};
/** What the sender and the reflector each add to a link's values if they lack timestamps, and what both add together. */
const HOSTS = {
  idle: { minUs: { sender: 70, reflector: 70, both: 140 }, p50Us: 160, jitterUs: 50 },
  // These minimums are those of real sidecars. A sender without timestamps dates its probe too late.
  overloaded: { minUs: { sender: 40, reflector: 165, both: 75 }, p50Us: 900, jitterUs: 630 },
};

async function start(policy: keyof typeof POLICIES, apartUs: number, load: keyof typeof HOSTS) {
  const hosts = "aaabbb".split("").map((zone, i): HostSpec => ({ zone, datacenter: zone, runsDatabase: i === 0 }));
  const cluster = new RankedCluster(hosts);
  const updated = new Set<HostSpec | undefined>();
  const slowerUs = new Map<HostSpec | undefined, number>();
  cluster.rttOf = (...ends) => {
    const old = ends.filter((end) => !updated.has(end)).length;
    const us = ends.reduce((sum, end) => sum + (slowerUs.get(end) ?? 0), ends[0].zone === ends[1].zone ? 20 : apartUs);
    const { minUs, p50Us, jitterUs } = HOSTS[load];
    const overheadUs = [0, updated.has(ends[0]) ? minUs.reflector : minUs.sender, minUs.both][old] ?? 0;
    return { minUs: us + overheadUs, p50Us: us + 5 + old * p50Us, jitterUs: 3 + old * jitterUs, isExact: old === 0 };
  };
  await cluster.store(NAME, POLICIES[policy]);
  /** A new leader has no hysteresis to lean on. */
  const result = async () => {
    cluster.resample(0);
    cluster.lead(NAME);
    await cluster.time.pass(100_000);
    return `${cluster.ranks(NAME)} ${cluster.sides(NAME)}`;
  };
  return { cluster, updated, slowerUs, result };
}

describe("ranks and sides in a cluster with exact and inexact times", () => {
  describe.each(["idle", "overloaded"] as const)("on %s hosts", (load) => {
    test.each([
      ["near", 100, "012345"],
      ["near", 100, "345012"],
      ["near", 500, "012345"],
      ["near", 500, "345012"],
      ["near", 500, "031425"],
      ["near", 5_000, "345012"],
      ["steady", 100, "012345"],
    ] as const)(
      "stay under the policy %s, if zones %i µs apart are updated in the order %s",
      async (policy, apartUs, order) => {
        const { cluster, updated, result } = await start(policy, apartUs, load);
        const before = await result();
        if (policy === "near")
          expect(before).toMatch(apartUs === 100 ? /^111111 / : /^111333 near near near far far far/);
        for (const index of order) {
          updated.add(cluster.hosts[Number(index)]);
          expect([updated.size, await result()]).toEqual([updated.size, before]);
        }
      },
    );
  });

  test("let the only node without timestamps lose if its network is slow", async () => {
    const { cluster, updated, slowerUs, result } = await start("near", 500, "idle");
    for (const host of cluster.hosts.toSpliced(1, 1)) updated.add(host);
    slowerUs.set(cluster.hosts[1], 6_000);
    expect(await result()).toMatch(/^131/);
  });
});
