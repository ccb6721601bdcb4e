/** Says why work cannot be placed near a policy's service, or not as near as its owner might expect. */
import { locateInstances, type TargetContext, targetEnds } from "./evaluate/target-ends.js";
import { parseSelector } from "./file/service-selector.js";

/** The texts end up in the leader's lock, and a catalog can have any number of tags. */
const MAX_LISTED = 8;
const MAX_LABEL_LENGTH = 40;

/** Returns a warning for each service that a policy cannot place work near. */
export function serviceWarnings(context: TargetContext): string[] {
  return [...(context.services ?? [])].flatMap(([selector, instances]) => {
    const { hosts, standIns } = targetEnds({ service: selector }, context);
    if (hosts.length + standIns.length > 0) return [];
    const { service, tag, namespace } = parseSelector(selector);
    const named = `The policy names the service "${service}", but`;
    if (instances.length === 0)
      return namespace === undefined
        ? `${named} Consul knows no healthy instance of it. With ACLs, the token needs service:read. ` +
            'A service in Nomad\'s registry needs the provider "nomad" in the policy.'
        : `${named} Nomad knows no instance of it in the namespace ${namespace}.`;
    const located = locateInstances(selector, context);
    if (located.length === 0)
      return `${named} no healthy instance has the tag "${tag}". Its tags: ${tagsOf(instances)}.`;
    const zones = located.flatMap(({ zone }) => zone ?? []);
    const hint = context.sites === undefined ? " A Nomad datacenter counts as a zone only for the ranks in Nomad." : "";
    return zones.length === 0
      ? `${named} none of its nodes has a sidecar. Set "zone" in the meta of the service or its node.`
      : `${named} no sidecar runs on its nodes or in its zone (${listOf(zones)}).${hint}`;
  });
}

/** Returns a hint for each service whose selected instances are in several zones, as with a primary and its replicas. */
export function zoneHints(context: TargetContext): string[] {
  return [...(context.services?.keys() ?? [])].flatMap((selector) => {
    const located = locateInstances(selector, context);
    const zones = new Set(located.flatMap(({ zone }) => zone ?? []));
    if (zones.size < 2) return [];
    const { service, tag } = parseSelector(selector);
    const advice = tag === undefined ? ` To follow one instance, name its tag, as in --near TAG.${service}.` : "";
    return (
      `The service "${selector}" runs in several zones (${listOf([...zones])}), and each counts as near.${advice} ` +
      `Its tags: ${tagsOf(located)}.`
    );
  });
}

function tagsOf(instances: readonly { tags?: readonly string[] }[]): string {
  return listOf(instances.flatMap(({ tags = [] }) => tags)) || "none";
}

export function listOf(labels: readonly string[]): string {
  const all = [...new Set(labels.map((label) => label.slice(0, MAX_LABEL_LENGTH)))].sort();
  return all.slice(0, MAX_LISTED).join(", ") + (all.length > MAX_LISTED ? " and others" : "");
}
