import type { ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { lookUpInstances, type Registries } from "../../../../../src/features/placement/targets/look-up.js";
import { selectedInstances } from "../../../../../src/policy/evaluate/target-ends.js";
import { partialDeps } from "../../../../harness/selection.js";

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
    ["none that warns beside one that has failed", "pg", [fails, warns], []],
    [
      "none of several that warn",
      "pg[tag=rw]",
      [
        { ...warns, tags: ["rw"] },
        { ...warns, tags: ["rw"] },
      ],
      [],
    ],
    ["the only instance, although it warns", "pg", [warns], ["db-1"]],
    ["a primary that warns beside a replica that passes", "pg[tag=rw]", [{ ...warns, tags: ["RW"] }, {}], ["db-1"]],
    ["the one with the tag that passes", "pg[tag=rw]", [{ ...warns, tags: ["rw"] }, { tags: ["rw"] }], ["db-2"]],
  ])("finds %s", async (_, selector, instances, nodes) => {
    expect((await find(selector, instances)).map(({ node }) => node)).toEqual(nodes);
  });

  test.each([
    ["only those on ready clients", async () => ["cut-off"], ["live"]],
    [
      "all for a token without node:read",
      () => Promise.reject(new NomadError("permission", "nodes", "denied")),
      ["cut-off", "live"],
    ],
  ])("finds in Nomad's registry %s", async (_, clientsOutside, nodes) => {
    const serviceInstances = async () =>
      ["cut-off", "live"].map((clientId) => ({ clientId, datacenter: "a", tags: [] }));
    const selector = "queue[nomad=shop]";
    const found = await lookUpInstances(partialDeps({ userJobs: { serviceInstances, clientsOutside } }), [selector]);
    expect(selectedInstances(selector, found).map(({ node }) => node)).toEqual(nodes);
  });

  test("prefers the service's zone to its node's", async () => {
    const zones = { serviceZone: "b", nodeZone: "c" };
    const found = await find("pg", [{ meta: { zone: "a" }, ...zones }, zones, { nodeZone: "c" }, {}]);
    expect(found.map(({ zone }) => zone)).toEqual(["a", "b", "c", undefined]);
  });
});
