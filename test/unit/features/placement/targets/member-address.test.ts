import type { Member, ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { locateTargets } from "../../../../../src/features/placement/targets/locate.js";
import { lookUpInstances } from "../../../../../src/features/placement/targets/look-up.js";
import { consulRead, serviceInstance } from "../../../../harness/consul-reads.js";
import { partialDeps } from "../../../../harness/selection.js";

const MEMBERS: Member[] = [
  { name: "server", address: "10.0.0.1", status: "alive" },
  { name: "db", address: "10.0.0.2", status: "alive" },
  { name: "replaced", address: "10.0.0.2", status: "failed" },
  { name: "restarting", address: "10.0.0.3", status: "left" },
  { name: "twin-1", address: "10.0.0.4", status: "alive" },
  { name: "twin-2", address: "10.0.0.4", status: "alive" },
  { name: "local", address: "127.0.0.1", status: "alive" },
];

/** The server, which is in zone a, registers the instance. Of the other members, only `db` has a label. */
async function locate(fields: Partial<ServiceInstance>) {
  const instance = serviceInstance("server", { nodeId: "id", nodeAddress: "10.0.0.1", nodeZone: "a", ...fields });
  const entry = { node: "db", nodeId: "id", datacenter: "dc1", address: "10.0.0.2", modifyIndex: 1, nodeZone: "b" };
  const consul = {
    serviceInstances: async () => consulRead([instance]),
    members: async () => MEMBERS,
    nodeEntry: async (node: string) => (node === "db" ? entry : null),
  };
  const [target] = locateTargets(await lookUpInstances(partialDeps({ consul }), ["pg"]), { nodes: [] });
  return {
    places: target?.places.map(({ node, zone = "" }) => `${node}/${zone}`),
    warnings: target?.problem?.match(/has the address \S+/g) ?? [],
  };
}

describe("an instance's address", () => {
  test.each([
    [{ address: "10.0.0.2" }, "db/b"],
    [{ address: "10.0.0.2", meta: { zone: "c" } }, "db/c"],
    [{ address: "db" }, "db/b"],
    [{ address: "DB.node.consul." }, "db/b"],
    [{ address: "db.node.west.consul", datacenter: "West" }, "db/b"],
    [{ address: "10.0.0.3" }, "restarting/"],
    [{ address: "", nodeId: "", nodeAddress: "10.0.0.2" }, "db/b"],
    [{ address: "", nodeId: "", nodeAddress: "orders.example.com" }, "server/a"],
    [{ address: "" }, "server/a"],
    [{ address: "10.0.0.1" }, "server/a"],
    [{ address: "127.0.0.1" }, "server/a"],
    [{ address: "server.example.com" }, "server/a"],
  ])("with %j, puts it at %s", async (fields, place) => {
    expect(await locate(fields)).toEqual({ places: [place], warnings: [] });
  });

  test.each(["10.0.0.4", "10.9.9.9", "db.example.com", "db.node.east.consul"])(
    "%s leaves it at its node, with a warning",
    async (address) => {
      expect(await locate({ address })).toEqual({ places: ["server/a"], warnings: [expect.stringContaining(address)] });
    },
  );
});
