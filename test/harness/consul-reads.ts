/** Builds the results that a fake Consul client returns. */
import type { ReadResult, ServiceInstance } from "../../src/agents/consul/api.js";

/** Returns the result of a read from a server that is in contact with the leader. */
export function consulRead<T>(value: T, index = "1"): ReadResult<T> {
  return { value, index, lastContactMs: 0, knownLeader: true };
}

/** Returns the catalog entry of a sidecar on a live node in dc1. */
export function serviceInstance(node: string, more: Partial<ServiceInstance> = {}): ServiceInstance {
  return {
    node,
    nodeId: "",
    datacenter: "dc1",
    nodeAddress: "",
    serviceId: "ibrl-beacon",
    address: "",
    port: 0,
    tags: [],
    meta: {},
    checks: [{ id: "serfHealth", status: "passing" }],
    ...more,
  };
}
