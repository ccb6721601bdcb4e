import type { ConsulConnection } from "../../../../src/agents/consul/connect.js";
import { CONTROLLER_NODE } from "../../../../src/beacon/records/consul-documents.js";
import { ensureControllerNode } from "../../../../src/sidecar/self/controller-sessions.js";

describe("ensureControllerNode", () => {
  test.each([
    { title: "registers a missing node", address: undefined, writes: 1 },
    {
      title: "replaces the name that an earlier release has stored as the address",
      address: CONTROLLER_NODE,
      writes: 1,
    },
    { title: "writes nothing if the address is right", address: "192.0.2.254", writes: 0 },
  ])("$title", async ({ address, writes }) => {
    const catalog = new Map(address === undefined ? [] : [[CONTROLLER_NODE, address]]);
    let registrations = 0;
    const consul = {
      nodeEntry: async (node: string) => (catalog.has(node) ? { address: catalog.get(node) } : null),
      registerNode: async (node: string, newAddress: string) => {
        catalog.set(node, newAddress);
        registrations++;
      },
    } as unknown as ConsulConnection;
    await ensureControllerNode(consul);
    await ensureControllerNode(consul);
    expect([[...catalog], registrations]).toEqual([[[CONTROLLER_NODE, "192.0.2.254"]], writes]);
  });
});
