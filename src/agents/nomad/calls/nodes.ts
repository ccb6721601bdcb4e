/** Implements the calls about Nomad's agents: the local one, the clients and the servers. */
import * as json from "../../../base/json/json-fields.js";
import { type BlockingCallOptions, NODE_LIST, type NodeMeta, nodePath, type NomadCallOptions } from "../call.js";
import { decodeCapacities, decodeNode, decodeSelf, decodeServerVersions } from "../decode.js";
import { drainFields, listedClientFields } from "../steering/clients.js";
import type { NomadSender } from "./sender.js";

const clientList = json.array(
  json.object({
    createIndex: json.at("CreateIndex", json.withDefault(json.count, 0)),
    modifyIndex: json.at("ModifyIndex", json.count),
    name: json.at("Name", json.lenient(json.string)),
    ...listedClientFields,
    ...drainFields,
  }),
);

export function nodeCalls({ send, fixedCall, reportingSkips }: NomadSender) {
  /** Sets dynamic metadata of a Nomad client. Null removes a key, and keys that are not listed stay unchanged. */
  const setNodeMeta = async (nodeId: string, meta: NodeMeta, options?: NomadCallOptions): Promise<void> => {
    const call = {
      operation: "nodeMetadata",
      needs: "node:write",
      method: "POST",
      path: "/v1/client/metadata",
      body: { NodeID: nodeId, Meta: meta },
    } as const;
    await send(call, json.property("Meta", json.anyObject).read, options);
  };
  return {
    self: fixedCall({ operation: "self", needs: "agent:read", path: "/v1/agent/self", stale: true }, decodeSelf),
    /** Reads a Nomad node. With `stale`, any server can respond, even without a leader, so the data might be old. */
    node: (nodeId: string, options?: BlockingCallOptions & { stale?: boolean }) =>
      send(
        { operation: "node", needs: "node:read", path: nodePath(nodeId), stale: options?.stale ?? false },
        decodeNode,
        options,
      ),
    /** Returns the capacity of each node that is ready, eligible and not draining. */
    capacities: fixedCall({ ...NODE_LIST, query: { resources: "true" } }, reportingSkips("nodes", decodeCapacities)),
    /** Returns the Nomad version of each server in this region, such as "1.6.1". */
    serverVersions: fixedCall(
      { operation: "servers", needs: "node:read", path: "/v1/agent/members" },
      decodeServerVersions,
    ),
    /** Lists all clients. A client's `modifyIndex` changes with its metadata, but not with a heartbeat. */
    clients: fixedCall(NODE_LIST, clientList.read),
    /** Lists the clients beside the Consul agents with these names. It can also list some with a similar name. */
    clientsOnConsulNodes: (names: readonly string[], options: NomadCallOptions) => {
      // A wildcard for each unusual character needs no escaping, in the filter or in the regular expression.
      const pattern = names.map((name) => name.replace(/[^\w-]/gu, ".")).join("|");
      const filter = `"unique.consul.name" in Attributes and Attributes["unique.consul.name"] matches "^(${pattern})$"`;
      const client = json.object({ id: listedClientFields.id, modifyIndex: json.at("ModifyIndex", json.count) });
      return send({ ...NODE_LIST, query: { filter } }, json.arrayOrEmpty(client).read, options);
    },
    setNodeMeta,
    /**
     * Makes a client register with the servers again, 5 to 10 s later. Only a registration updates the state of its dynamic
     * host volumes. Removing a key that the client does not have causes one, and leaves no trace.
     */
    registerAgain: (nodeId: string, options?: NomadCallOptions) => setNodeMeta(nodeId, { ibrl_unused: null }, options),
  };
}
