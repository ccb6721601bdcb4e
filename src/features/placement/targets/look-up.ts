/** Asks the registry that a selector names for the instances of its service. */
import type { ReadOptions } from "../../../agents/consul/api.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Instances } from "./instance.js";
import { type ConsulCatalog, instancesInConsul } from "./ways/consul-service.js";
import type { DnsNames } from "./ways/dns-name.js";
import { instancesInNomad, type NomadRegistry } from "./ways/nomad-service.js";

export interface Registries {
  consul: ConsulCatalog;
  /** Absent in a command with --consul, unless NOMAD_ADDR is set. */
  userJobs?: NomadRegistry;
  /** Absent except in the leader. */
  dns?: Pick<DnsNames, "instancesOf">;
}

/**
 * One registry is never a fallback for the other, in which any job could register the name and attract the work.
 * Rejects with PlacementError, NomadError or ConsulError, also if the token may not read a service, so that a hidden
 * service is not taken as absent.
 */
export async function lookUpInstances(
  { consul, userJobs, dns }: Registries,
  selectors: readonly string[],
  options: ReadOptions = {},
): Promise<Instances> {
  const lookUp = async (selector: string) => {
    const { service, tag, namespace, subnets } = parseSelector(selector);
    if (subnets !== undefined) return dns?.instancesOf(selector) ?? [];
    return namespace === undefined
      ? instancesInConsul(consul, { service, tag }, options)
      : instancesInNomad(userJobs, { service, namespace }, options.signal);
  };
  return new Map(await Promise.all(selectors.map(async (selector) => [selector, await lookUp(selector)] as const)));
}
