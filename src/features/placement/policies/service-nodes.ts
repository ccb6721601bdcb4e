/** Finds the nodes that run the Consul services named in a policy. Instances with a critical check do not count. */
import type { NodeView } from "../../../beacon/trust/node-view.js";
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

/** Returns a warning for each service that a policy cannot place work near. */
export function serviceWarnings(services: ServiceNodes, nodes: readonly NodeView[]): string[] {
  const measured = new Set(nodes.filter(({ state }) => state !== undefined).map(({ name }) => name));
  return [...services].flatMap(([service, hosts]) => {
    const named = `The policy names the service "${service}"`;
    if (hosts.length === 0)
      return `${named}, but Consul knows no healthy instance of it. Services with provider = "nomad" do not count.`;
    return hosts.some((host) => measured.has(host)) ? [] : `${named}, but none of its nodes has a sidecar.`;
  });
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
