/** Finds the instances of the services that a policy names, in Consul's catalog or in Nomad's registry. */
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { hasTag, type ServiceNodes, type TargetInstance } from "../../../policy/evaluate/target-ends.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Policies } from "../../../policy/decide.js";
import type { ConsulApi, ReadOptions, ServiceInstance } from "../../../agents/consul/api.js";
import { readServiceInstances } from "../../../agents/consul/complete-read.js";
import { PlacementError } from "../placement-error.js";

export interface ServiceCatalogs {
  consul: Pick<ConsulApi, "serviceInstances" | "nodes">;
  /** A command with --consul has no connection to Nomad, unless NOMAD_ADDR is set. */
  userJobs?: Pick<NomadUserJobs, "serviceInstances">;
}

/** Returns the services as selectors, such as `postgres[tag=primary]`. */
export function referencedServiceNames(policies: Policies): string[] {
  const named = [policies.cluster, policies.spawn].flatMap((evaluator) => evaluator?.policy ?? []);
  const targets = named.flatMap(({ links, traffic }) => [
    ...links.map(({ target }) => target),
    ...traffic.map(({ to }) => to),
  ]);
  const services = targets.filter((target) => typeof target === "object" && "service" in target);
  return [...new Set(services.map(({ service }) => service))];
}

/**
 * Rejects with PlacementError, NomadError or ConsulError, also if the token may not read a service, so that a hidden
 * service is not taken as absent.
 */
export async function findServiceNodes(
  catalogs: ServiceCatalogs,
  selectors: readonly string[],
  options: ReadOptions = {},
): Promise<ServiceNodes> {
  const find = async (selector: string) => [selector, await findInstances(catalogs, selector, options)] as const;
  return new Map(await Promise.all(selectors.map(find)));
}

/** One catalog is never a fallback for the other, in which any job could register the name and attract the work. */
async function findInstances(
  { consul, userJobs }: ServiceCatalogs,
  selector: string,
  options: ReadOptions,
): Promise<TargetInstance[]> {
  const { service, tag, namespace } = parseSelector(selector);
  if (namespace === undefined) {
    const { value } = await readServiceInstances(consul, service, `service:read on "${service}"`, options);
    return healthyInstances(value, tag).map(({ node, tags, meta, serviceZone, nodeZone }) => ({
      node,
      tags,
      zone: meta["zone"] || serviceZone || nodeZone,
    }));
  }
  if (userJobs === undefined)
    throw new PlacementError("invalid", `to find the Nomad service "${service}", set NOMAD_ADDR or omit --consul`);
  const registered = await userJobs.serviceInstances(service, namespace, { signal: options.signal });
  return registered.map(({ clientId, datacenter, tags }) => ({ node: clientId, tags, zone: datacenter }));
}

/** Some databases have no tag for the primary, and mark their replicas with a check that warns. */
function healthyInstances(all: readonly ServiceInstance[], tag: string | undefined): ServiceInstance[] {
  const live = all.filter(
    ({ checks, excessive }) => !excessive && checks.every(({ status }) => ["passing", "warning"].includes(status)),
  );
  const hasPassing = live.some((one) => hasTag(one, tag) && !one.hasOwnWarning);
  return hasPassing ? live.filter((one) => !hasTag(one, tag) || !one.hasOwnWarning) : live;
}
