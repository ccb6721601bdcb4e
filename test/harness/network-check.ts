/** What Consul shows of a host's network, and faults that change it. */
import { join } from "node:path";
import type { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { beginFault, faultDirectory, type PacketFault } from "../../src/dev/packet-faults.js";
import { instances } from "./observe.js";

/** The check "Network", the metadata key and the tags of the state, from the catalog. */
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

/** The cluster needs `packetFaults`. Returns the function that ends the fault. */
export function disturb(cluster: LocalCluster, { name }: LocalNode, fault: PacketFault): () => void {
  return beginFault(faultDirectory(join(cluster.folder, name)), fault);
}
