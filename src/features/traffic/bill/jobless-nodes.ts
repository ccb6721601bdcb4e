/** Finds the nodes of Consul's catalog that run no Nomad jobs, so that a bill lacks nothing without their reports. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { CatalogNode, ConsulApi, ReadOptions } from "../../../agents/consul/api.js";

/** Nomad registers each of its clients under this name, unless `client_service_name` is set. */
const NOMAD_CLIENT_SERVICE = "nomad-client";

export interface JoblessNodes {
  /** The nodes that have no Consul agent, or are not among Nomad's clients. */
  known: ReadonlySet<string>;
  /** These Consul servers probably run no jobs, but Nomad's clients are not known. */
  assumed: ReadonlySet<string>;
}

/**
 * Returns the names of those `candidates` that run no jobs. Nomad's clients are not known if Consul shows none at all,
 * as it does to a token that may not read their service. Rejects with ConsulError.
 */
export async function findJoblessNodes(
  consul: Pick<ConsulApi, "members" | "serviceInstances">,
  catalog: readonly CatalogNode[],
  candidates: ReadonlySet<string>,
  options: ReadOptions,
): Promise<JoblessNodes> {
  if (candidates.size === 0) return { known: new Set(), assumed: new Set() };
  const candidatesWhere = (matches: (entry: CatalogNode) => boolean) =>
    new Set(catalog.filter((entry) => candidates.has(entry.node) && matches(entry)).map(({ node }) => node));
  const instances = await undefinedOnError("too-large", consul.serviceInstances(NOMAD_CLIENT_SERVICE, options));
  const nomadClients = new Set(instances?.value.map(({ node }) => node));
  if (nomadClients.size > 0)
    return { known: candidatesWhere(({ node }) => !nomadClients.has(node)), assumed: new Set() };

  const members = await consul.members(options);
  const agentNames = new Set(members.map(({ name }) => name));
  const serverIds = new Set(members.flatMap(({ serverId }) => serverId ?? []));
  // The agent's members say nothing about the catalog of another datacenter.
  const isOwnDatacenter = catalog.some(({ nodeId }) => serverIds.has(nodeId));
  const isExternal = ({ node, nodeId }: CatalogNode) => (isOwnDatacenter ? !agentNames.has(node) : nodeId === "");
  return { known: candidatesWhere(isExternal), assumed: candidatesWhere(({ nodeId }) => serverIds.has(nodeId)) };
}
