/** Reads a node's network health from Consul's catalog, and injects packet faults that change it. */
import { join } from "node:path";
import type { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { beginFault, faultDirectory, type PacketFault } from "../../src/dev/faults/packet-faults.js";
import { instances } from "./observe.js";

/** Returns the node's "Network" check, its `ibrl-network` metadata and its `network-*` tags. */
export async function networkOf(consul: ConsulAgent, node: string) {
  const { Service, Checks = [] } = (await instances(consul)).find(({ Node }) => Node.Node === node) ?? {};
  const check = Checks.find(({ CheckID }) => CheckID === "ibrl-network");
  return {
    status: check?.Status,
    output: check?.Output,
    state: Service?.Meta["ibrl-network"],
    tags: Service?.Tags.filter((tag) => tag.startsWith("network-")),
  };
}

/** Starts a packet fault and returns a function that ends it. The cluster must be started with `packetFaults`. */
export function disturb(cluster: LocalCluster, { name }: LocalNode, fault: PacketFault): () => void {
  return beginFault(faultDirectory(join(cluster.folder, name)), fault);
}
