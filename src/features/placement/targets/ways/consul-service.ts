/** Finds a service in Consul's catalog, with each instance's node, zone label and health. */
import type { ConsulApi, ReadOptions, ServiceInstance } from "../../../../agents/consul/api.js";
import { readServiceInstances } from "../../../../agents/consul/complete-read.js";
import { hasTag } from "../../../../policy/evaluate/target-ends.js";
import type { ServiceFields } from "../../../../policy/file/service-selector.js";
import type { Instance } from "../instance.js";
import { findAddressOwners, foreignAddressOf } from "./member-address.js";

export type ConsulCatalog = Pick<ConsulApi, "serviceInstances" | "nodes" | "members" | "nodeEntry">;

/** Rejects with ConsulError. */
export async function instancesInConsul(
  consul: ConsulCatalog,
  { service, tag }: ServiceFields,
  options: ReadOptions,
): Promise<Instance[]> {
  const { value: all } = await readServiceInstances(consul, service, `service:read on "${service}"`, options);
  const owners = await findAddressOwners(consul, all, options);
  // Some databases have no tag for the primary, and mark their replicas with a check that warns. A failed primary is
  // still registered, so an instance that warns is no replica only if it is alone.
  const hasRivals = all.filter((one) => hasTag(one, tag)).length > 1;
  return all.map((one): Instance => {
    const { node, nodeAddress, nodeZone, tags, meta, serviceZone, hasOwnWarning } = one;
    const unusable = failureOf(one) ?? (hasRivals && hasOwnWarning && hasTag(one, tag) ? "warning" : undefined);
    const facts = { tags, unusable, hasOwnWarning };
    const ownZone = meta["zone"] || serviceZone;
    const address = foreignAddressOf(one);
    const owner = owners.get(address ?? "");
    // The label of a node with another address says nothing about the instance.
    const isAtNode = address === nodeAddress;
    if (owner === undefined)
      return { node, ...facts, zone: ownZone || nodeZone, unknownAddress: isAtNode ? undefined : address };
    const zone = ownZone || owner.zone || (isAtNode ? nodeZone : undefined);
    return { node: owner.node, ...facts, zone, address };
  });
}

function failureOf({ checks, excessive }: ServiceInstance): Instance["unusable"] {
  if (checks.some(({ status }) => status === "maintenance")) return "maintenance";
  return excessive || checks.some(({ status }) => status === "critical") ? "critical" : undefined;
}
