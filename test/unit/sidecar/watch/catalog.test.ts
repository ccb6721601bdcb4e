import { ConsulError, type ServiceInstance } from "../../../../src/agents/consul/api.js";
import { CHECK_ID, SERVICE_NAME } from "../../../../src/beacon/records/consul-documents.js";
import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { sidecarFaultsByNode, syncNodePin, syncPins } from "../../../../src/sidecar/watch/catalog.js";
import { RotationReader } from "../../../../src/sidecar/watch/trust/rotation-reader.js";
import { KvStore } from "../../../harness/kv-store.js";
import { keyHex } from "../../../harness/rotations.js";
import { clusterPin } from "../../../harness/pins.js";

const instance = (id: string, status: string) =>
  ({ node: "n1", checks: [{ id, status }] }) as unknown as ServiceInstance;
const [HEALTHY, DOWN] = [instance(CHECK_ID, "passing"), instance(CHECK_ID, "critical")];

describe("sidecarFaultsByNode", () => {
  test("dates a fault from the read that first saw it, unless the node had it from the start", () => {
    const begun = sidecarFaultsByNode([DOWN], sidecarFaultsByNode([HEALTHY]), 1_000);
    expect(sidecarFaultsByNode([DOWN], begun, 2_000).get("n1")).toEqual({ what: "sidecar-down", sinceMs: 1_000 });
    expect(sidecarFaultsByNode([DOWN], new Map(), 1_000).get("n1")).toEqual({ what: "sidecar-down" });
  });

  test("takes a node for healthy if one of its instances is, in either order", () => {
    for (const instances of [
      [HEALTHY, DOWN],
      [DOWN, HEALTHY],
    ])
      expect([...sidecarFaultsByNode(instances)]).toEqual([["n1", undefined]]);
  });

  test.each(["_node_maintenance", `_service_maintenance:${SERVICE_NAME}`])("recognizes the check %s", (id) => {
    expect(sidecarFaultsByNode([instance(id, "critical")]).get("n1")).toEqual({
      what: "unhealthy",
      isMaintenance: true,
    });
  });
});

test("syncPins: reports a deleted pin, and not one that was written during the read", async () => {
  const pins = new PinStore([clusterPin("deleted", 1)]);
  const rotations = new RotationReader();
  rotations.read = async () => (pins.addMissingPins([clusterPin("new", 2)]), []);
  await syncPins(new KvStore(), "dc1", { pins, rotations });
  const conflicts = ["deleted", "new"].map((node) => pins.describeKvConflict(node, "dc1"));
  expect(conflicts).toEqual(["its pin is gone from KV", undefined]);
});

type Sync = (
  consul: Record<"kvGet" | "kvList" | "kvKeys" | "nodeEntry", () => Promise<never>>,
  pins: PinStore,
) => Promise<unknown>;
const NODE = { node: "n1", datacenter: "dc1" };

describe.each<[string, Sync]>([
  ["syncPins", (consul, pins) => syncPins(consul, "dc1", { pins, rotations: new RotationReader() }, {})],
  ["syncNodePin", (consul, pins) => syncNodePin(consul, NODE, { pins, rotations: new RotationReader() })],
])("%s", (_, sync) => {
  const failingWith = (error: ConsulError) => {
    const fail = () => Promise.reject(error);
    return { kvGet: fail, kvList: fail, kvKeys: fail, nodeEntry: fail };
  };
  const claim = { record: NODE, key: { hex: keyHex(1) } };

  test("trusts a key on first use if the token lacks the permission to read pins", async () => {
    const pins = new PinStore([]);
    await sync(failingWith(new ConsulError("permission", "kv.get", "denied", { permission: "key:read" })), pins);
    expect(pins.trustOf(claim)).toEqual({ trust: "first-use" });
  });

  test.each([
    new ConsulError("permission", "kv.get", "ACL not found"),
    new ConsulError("no-leader", "kv.get", "no leader"),
  ])("trusts no key after the error $message", async (error) => {
    const pins = new PinStore([]);
    await expect(sync(failingWith(error), pins)).rejects.toBe(error);
    expect(pins.trustOf(claim).refused).toBe("unpinned");
  });
});
