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
  const owners = await findAddressOwners(consul, new Set(all.flatMap((one) => foreignAddressOf(one) ?? [])), options);
  // Some databases have no tag for the primary, and mark their replicas with a check that warns.
  const hasPassing = all.some((one) => hasTag(one, tag) && failureOf(one) === undefined && !one.hasOwnWarning);
  return all.map((one): Instance => {
    const { node, nodeAddress, nodeZone, tags, meta, serviceZone, hasOwnWarning } = one;
    const unusable = failureOf(one) ?? (hasPassing && hasOwnWarning && hasTag(one, tag) ? "warning" : undefined);
    const ownZone = meta["zone"] || serviceZone;
    const address = foreignAddressOf(one);
    const owner = owners.get(address ?? "");
    // The label of a node with another address says nothing about the instance.
    const isAtNode = address === nodeAddress;
    if (owner === undefined)
      return { node, tags, unusable, zone: ownZone || nodeZone, unknownAddress: isAtNode ? undefined : address };
    const zone = ownZone || owner.zone || (isAtNode ? nodeZone : undefined);
    return { node: owner.node, tags, unusable, zone, address };
  });
}

function failureOf({ checks, excessive }: ServiceInstance): Instance["unusable"] {
  if (checks.some(({ status }) => status === "maintenance")) return "maintenance";
  return excessive || checks.some(({ status }) => status === "critical") ? "critical" : undefined;
}
