import type { ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { lookUpInstances, type Registries } from "../../../../../src/features/placement/targets/look-up.js";
import { selectedInstances } from "../../../../../src/policy/evaluate/target-ends.js";

async function find(selector: string, instances: Partial<ServiceInstance>[]) {
  const value = instances.map((one, i) => ({ node: `db-${i + 1}`, tags: [], meta: {}, checks: [], ...one }));
  const consul = { nodes: async () => ({ value }), serviceInstances: async () => ({ value }) };
  return selectedInstances(selector, await lookUpInstances({ consul } as unknown as Registries, [selector]));
}

describe("lookUpInstances", () => {
  const nodeWarns = { checks: [{ id: "disk", status: "warning" as const }] };
  const warns = { ...nodeWarns, hasOwnWarning: true as const };
  const fails = { checks: [{ id: "serfHealth", status: "critical" as const }] };

  test.each([
    ["the instance that passes", "pg", [warns, {}, warns], ["db-2"]],
    ["an instance whose node warns", "pg", [nodeWarns, {}, warns], ["db-1", "db-2"]],
    ["all that warn if no live one passes", "pg", [warns, fails, warns], ["db-1", "db-3"]],
    ["a primary that warns beside a replica that passes", "pg[tag=rw]", [{ ...warns, tags: ["RW"] }, {}], ["db-1"]],
    ["the one with the tag that passes", "pg[tag=rw]", [{ ...warns, tags: ["rw"] }, { tags: ["rw"] }], ["db-2"]],
  ])("finds %s", async (_, selector, instances, nodes) => {
    expect((await find(selector, instances)).map(({ node }) => node)).toEqual(nodes);
  });

  test("prefers the service's zone to its node's", async () => {
    const zones = { serviceZone: "b", nodeZone: "c" };
    const found = await find("pg", [{ meta: { zone: "a" }, ...zones }, zones, { nodeZone: "c" }, {}]);
    expect(found.map(({ zone }) => zone)).toEqual(["a", "b", "c", undefined]);
  });
});
