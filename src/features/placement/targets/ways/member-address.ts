/** Finds the Consul member that has an instance's address, because any agent can register a service of another host. */
import type { ConsulApi, Member, ReadOptions, ServiceInstance } from "../../../../agents/consul/api.js";
import { isLoopback } from "../../../../runtime/loopback.js";

type MemberReads = Pick<ConsulApi, "members" | "nodes" | "nodeEntry">;

/** Returns the instance's address, unless that plainly belongs to the agent that registered it. */
export function foreignAddressOf({ node, nodeId, nodeAddress, address }: ServiceInstance): string | undefined {
  const used = address || nodeAddress;
  if (!used || isLoopback(used)) return undefined;
  const hasAgent = nodeId !== "";
  const isNodeName = `${used}.`.toLowerCase().startsWith(`${node}.`.toLowerCase());
  return isNodeName || (hasAgent && used === nodeAddress) ? undefined : used;
}

/** Maps each foreign address that exactly one member has to that member and its zone label. Rejects with ConsulError. */
export async function findAddressOwners(
  consul: MemberReads,
  instances: readonly ServiceInstance[],
  options: ReadOptions,
) {
  const addresses = new Set(instances.flatMap((one) => foreignAddressOf(one) ?? []));
  const datacenter = instances[0]?.datacenter ?? "";
  const owners = new Map<string, { node: string; zone: string | undefined }>();
  const members = addresses.size === 0 ? [] : await readMembers(consul, options);
  for (const address of addresses) {
    const matching = members.filter((member) => member.address === address || isNameOf(member, address, datacenter));
    // A replaced host stays on the list for days, and its successor can have the same address.
    const alive = matching.filter(({ status }) => status === "alive");
    const [owner, ...others] = alive.length > 0 ? alive : matching;
    if (owner === undefined || others.length > 0) continue;
    const entry = await consul.nodeEntry(owner.name, options);
    owners.set(address, { node: owner.name, zone: entry?.nodeZone });
  }
  return owners;
}

/** The first label alone is not enough, because db.example.com need not be the member `db`. */
function isNameOf({ name }: Member, address: string, datacenter: string): boolean {
  const wanted = address.toLowerCase().replace(/\.$/, "");
  return [name, `${name}.node.consul`, `${name}.node.${datacenter}.consul`].some((one) => one.toLowerCase() === wanted);
}

/**
 * Unlike the catalog, the agent's list costs the servers nothing, and keeps a member while that restarts. However, it
 * covers only the agent's own datacenter.
 */
async function readMembers(consul: MemberReads, options: ReadOptions): Promise<Member[]> {
  if (options.datacenter === undefined) return consul.members(options);
  const { value: nodes } = await consul.nodes(options);
  return nodes.flatMap(({ node, nodeId, address }) => (nodeId === "" ? [] : { name: node, address, status: "alive" }));
}
