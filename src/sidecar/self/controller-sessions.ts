/**
 * A Consul session belongs to a node, and Nomad can run a controller on any. A token for the sessions of all nodes
 * could end the locks of Patroni or Vault, so a controller's sessions belong to a catalog node of its own.
 */
import type { CallOptions, ConsulApi } from "../../agents/consul/api.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { CONTROLLER_ADDRESS, CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";

export function withControllerSessions(consul: ConsulConnection): ConsulConnection {
  return {
    ...consul,
    createSession: async (spec, options) => {
      // An operator or a restored snapshot can remove the node at any time.
      await ensureControllerNode(consul, options);
      return consul.createSession({ ...spec, node: CONTROLLER_NODE }, options);
    },
  };
}

/** Returns true if a controller has joined this datacenter. It may have stopped since. Rejects with ConsulError. */
export async function hasControllerNode(consul: Pick<ConsulApi, "nodeEntry">, options?: CallOptions): Promise<boolean> {
  return (await consul.nodeEntry(CONTROLLER_NODE, options)) !== null;
}

/** Also corrects the address in a catalog entry of release 0.11 or earlier, which is a name. Rejects with ConsulError. */
export async function ensureControllerNode(consul: ConsulConnection, options?: CallOptions): Promise<void> {
  const entry = await consul.nodeEntry(CONTROLLER_NODE, options);
  if (entry?.address !== CONTROLLER_ADDRESS) await consul.registerNode(CONTROLLER_NODE, CONTROLLER_ADDRESS, options);
}
