/**
 * A Consul session belongs to a node, and Nomad can run a controller on any. A token for the sessions of all nodes
 * could end the locks of Patroni or Vault, so a controller's sessions belong to a catalog node of its own.
 */
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";

export function withControllerSessions(consul: ConsulConnection): ConsulConnection {
  return {
    ...consul,
    createSession: async (spec, options) => {
      // The node is looked up each time, because an operator or a restored snapshot can remove it.
      if ((await consul.nodeEntry(CONTROLLER_NODE, options)) === null)
        await consul.registerNode(CONTROLLER_NODE, options);
      return consul.createSession({ ...spec, node: CONTROLLER_NODE }, options);
    },
  };
}
