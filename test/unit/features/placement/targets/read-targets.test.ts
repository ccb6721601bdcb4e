import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import { readTargets, type TargetSource } from "../../../../../src/features/placement/targets/read-targets.js";
import { servicesOf } from "../../../../../src/features/placement/targets/target.js";
import { targetEnds } from "../../../../../src/policy/evaluate/target-ends.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

const denied = () => Promise.reject(new ConsulError("permission", "health.service", "denied"));

/** The zones are only Nomad datacenters, which a reader does not know. */
async function readerOf(external: RankedCluster["external"]) {
  const cluster = new RankedCluster(["a", "a", "b", "b"].map((zone) => ({ zone, datacenter: zone })));
  cluster.external = external;
  const keeper = cluster.lead("near-db");
  await cluster.time.pass(30_000);
  const lock = { name: leaderLockKey("dc1"), value: Buffer.from(JSON.stringify({ ranks: keeper.status() })) };
  const nodes = cluster.resample(0);
  const read = (selector: string, services: TargetSource["services"] = denied, allowsUnreadable = false) =>
    readTargets({ stored: { eligibility: async () => [lock] }, services }, [selector], { nodes, allowsUnreadable });
  return { read, nodes, names: cluster.hosts.map(({ name }) => name) };
}

describe("readTargets", () => {
  test("gives the leader's result to a reader that may not read the service", async () => {
    const { read, nodes, names } = await readerOf([{ node: "managed", nodeZone: "b" }]);
    const targets = await read("db");
    expect(targets).toMatchObject([{ places: [{ node: "managed", zone: "b", how: "label" }] }]);
    expect(targetEnds({ service: "db" }, { nodes, services: servicesOf(targets) }).standIns).toEqual(names.slice(2));
    await expect(read("other")).rejects.toThrow("denied");
    expect(await read("other", denied, true)).toMatchObject([
      { problem: expect.stringMatching(/^No placement leader has located other, .*denied/) },
    ]);
  });

  test("repeats the leader's problem, unless the service has started since", async () => {
    const { read, names } = await readerOf([]);
    const [node = ""] = names;
    expect((await read("db"))[0]?.problem).toContain("no healthy instance");
    const started = await read("db", async () => new Map([["db", [{ node }]]]));
    expect(started).toMatchObject([{ places: [{ host: node, how: "sidecar" }] }]);
  });

  test("warns of an unknown address at a node that is located", async () => {
    const { read, names } = await readerOf([]);
    const [target] = await read("pg", async () => new Map([["pg", [{ node: names[0]!, unknownAddress: "10.9.9.9" }]]]));
    expect(target?.warnings).toEqual([expect.stringContaining("10.9.9.9")]);
  });

  test("leaves a DNS name to the leader", async () => {
    const { read } = await readerOf([]);
    const [target] = await read("db.example.com[subnets=a=10.0.0.0/8]");
    expect(target?.problem).toContain("The placement leader has not resolved db.example.com");
  });
});
