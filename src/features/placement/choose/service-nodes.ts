/** Finds the nodes that run the Consul services named in a policy. Instances with a critical check do not count. */
import type { ServiceNodes } from "../../../policy/evaluate/candidates.js";
import type { Policies } from "../../../policy/decide.js";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { readServiceInstances } from "../../../agents/consul/complete-read.js";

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
 * Rejects with ConsulError, also if the token may not read a service, so that a hidden service is not taken as absent.
 */
export async function findServiceNodes(
  consul: Pick<ConsulApi, "serviceInstances" | "nodes">,
  names: readonly string[],
  options?: ReadOptions,
): Promise<ServiceNodes> {
  const places = await Promise.all(
    names.map(async (name) => {
      const { value } = await readServiceInstances(consul, name, `service:read on "${name}"`, options);
      const running = value.filter(
        ({ checks, excessive }) => excessive !== true && !checks.some(({ status }) => status === "critical"),
      );
      return [name, [...new Set(running.map(({ node }) => node))].sort()] as const;
    }),
  );
  return new Map(places);
}
