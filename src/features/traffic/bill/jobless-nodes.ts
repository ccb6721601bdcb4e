/** Finds the nodes of Consul's catalog that run no Nomad jobs, so that a bill lacks nothing without their reports. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { CatalogNode, ConsulApi, ReadOptions } from "../../../agents/consul/api.js";

/** Nomad registers each of its clients under this name, unless `client_service_name` is set. */
const NOMAD_CLIENT_SERVICE = "nomad-client";

/**
 * Returns the names of those `candidates` that have no agent, or no Nomad client. If Consul shows no Nomad client at all,
 * as to a token that may not read their service, only Consul's servers count as having none. Rejects with ConsulError.
 */
export async function findJoblessNodes(
  consul: Pick<ConsulApi, "members" | "serviceInstances">,
  catalog: readonly CatalogNode[],
  candidates: ReadonlySet<string>,
  options: ReadOptions,
): Promise<Set<string>> {
  if (candidates.size === 0) return new Set();
  const instances = await undefinedOnError("too-large", consul.serviceInstances(NOMAD_CLIENT_SERVICE, options));
  const nomadClients = new Set(instances?.value.map(({ node }) => node));
  if (nomadClients.size > 0) return new Set([...candidates].filter((node) => !nomadClients.has(node)));

  const members = await consul.members(options);
  const agentNames = new Set(members.map(({ name }) => name));
  const serverIds = new Set(members.flatMap(({ serverId }) => serverId ?? []));
  // The agent's members say nothing about the catalog of another datacenter.
  const isOwnDatacenter = catalog.some(({ nodeId }) => serverIds.has(nodeId));
  const isExternal = ({ node, nodeId }: CatalogNode) => (isOwnDatacenter ? !agentNames.has(node) : nodeId === "");
  const jobless = catalog.filter((entry) => isExternal(entry) || serverIds.has(entry.nodeId));
  return new Set(jobless.map(({ node }) => node).filter((node) => candidates.has(node)));
}
