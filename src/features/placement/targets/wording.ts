/** Says why work cannot be placed near a policy's target, or not as near as its owner might expect. */
import { hasTag, type TargetContext, zoneOf } from "../../../policy/evaluate/target-ends.js";
import { parseSelector, selectorName } from "../../../policy/file/service-selector.js";
import type { Instance } from "./instance.js";
import { hostsOf } from "./primaries.js";
import type { Target } from "./target.js";

/** The texts end up in the leader's lock, and a catalog can have any number of tags. */
const MAX_LISTED = 8;
const MAX_LABEL_LENGTH = 40;
/** The reason of a notice must also have room for the advice. */
const MAX_LISTED_HOSTS = 3;

export type Located = Pick<Target, "selector" | "places">;

/** Takes a target that has no place with a sidecar or a stand-in, and all instances of its service. */
export function problemText({ selector, places }: Located, all: readonly Instance[], context: TargetContext): string {
  const named = `The policy targets the service "${parseSelector(selector).service}", but`;
  if (places.length === 0) return `${named} ${whyNoInstance(selector, all)}`;
  const zones = places.flatMap(({ zone }) => zone ?? []);
  return `${named} no sidecar runs on its nodes or in its zone (${listOf(zones)}). ${validZonesText(context)}`;
}

function whyNoInstance(selector: string, all: readonly Instance[]): string {
  const { service, tag, namespace } = parseSelector(selector);
  const nodesThatAre = (state: Instance["unusable"]) =>
    listOf(all.filter((one) => one.unusable === state && hasTag(one, tag)).map(({ node }) => node));
  const instance = tag === undefined ? "its instance" : `its instance with the tag "${tag}"`;
  const [inMaintenance, failing] = [nodesThatAre("maintenance"), nodesThatAre("critical")];
  if (inMaintenance !== "") return `${instance} is in maintenance mode on ${inMaintenance}.`;
  if (failing !== "") return `${instance} fails a health check on ${failing}.`;
  const [warning, notReady] = [nodesThatAre("warning"), nodesThatAre("not-ready")];
  if (warning !== "") return `${instance} has a check that warns on ${warning}, so it may be a replica.`;
  if (notReady !== "") return `${instance} is on a Nomad client that is not ready: ${notReady}.`;
  if (all.length > 0) return `no healthy instance has the tag "${tag}". Its tags: ${tagsOf(all)}.`;
  if (tag?.includes(".")) return `it has no instance. If ${tag}.${service} is a DNS name, the policy needs --subnets.`;
  return namespace === undefined
    ? "it has no healthy instance in Consul. Check the name's spelling. With ACLs, the token needs service:read. " +
        "If the service is in Nomad's registry, repeat `policy put --near` with --provider nomad --force, " +
        'or set "provider" in the policy file.'
    : `it has no instance in the Nomad namespace ${namespace}.`;
}

export function validZonesText(context: TargetContext): string {
  const zones = listOf(context.nodes.flatMap((view) => zoneOf(view, context) ?? []));
  const hint = context.sites === undefined ? " A Nomad datacenter counts as a zone only for the ranks in Nomad." : "";
  return `The cluster's zones: ${zones || "none"}.${hint}`;
}

/** `selected` has the instance of each place, in the same order. */
export function warningTexts(target: Located, selected: readonly Instance[], isForOneHost: boolean): string[] {
  const hosts = hostsOf(target.places);
  const several =
    isForOneHost && hosts.length > 1
      ? `${hostsText(target.selector, hosts)} IBRL prefers the nodes that are close to any of these hosts.`
      : severalZonesText(target, selected);
  return [several, unknownAddressText(target, selected)].flatMap((text) => text ?? []);
}

export function hostsText(selector: string, hosts: readonly string[]): string {
  return `The service "${selectorName(selector)}" is on ${hosts.length} hosts: ${listOf(hosts, MAX_LISTED_HOSTS)}.`;
}

function severalZonesText({ selector, places }: Located, selected: readonly Instance[]): string | undefined {
  const zones = new Set(places.flatMap(({ zone }) => zone ?? []));
  if (zones.size < 2) return undefined;
  const { service, tag } = parseSelector(selector);
  const fact =
    `The service "${selectorName(selector)}" runs in several zones (${listOf([...zones])}), ` +
    "so IBRL treats all of these zones as close to the target.";
  const doTagsDiffer = selected.some(({ tags = [] }) =>
    tags.some((one) => !selected.every((other) => hasTag(other, one))),
  );
  const proxyAdvice =
    "If the service is a proxy, create a policy for the database behind it: `hypercore " +
    "policy put NAME --near TAG.SERVICE`.";
  if (!doTagsDiffer) return `${fact} ${proxyAdvice}`;
  const tagAdvice =
    tag === undefined ? ` To keep jobs near one instance, add that instance's tag, as in --near TAG.${service}.` : "";
  return `${fact}${tagAdvice} Its tags: ${tagsOf(selected)}. ${proxyAdvice}`;
}

function unknownAddressText({ selector }: Located, selected: readonly Instance[]): string | undefined {
  const first = selected.find(({ unknownAddress }) => unknownAddress !== undefined);
  return (
    first &&
    `The service "${selectorName(selector)}" has the address ${first.unknownAddress?.slice(0, 253)}, which does not belong to any Consul member. ` +
      `IBRL assumes that it runs on ${first.node}, where it is registered. ` +
      "If it runs elsewhere, see docs/how-to/run-near-a-database.md."
  );
}

export function tagsOf(instances: readonly Instance[]): string {
  return listOf(instances.flatMap(({ tags = [] }) => tags)) || "none";
}

export function listOf(labels: readonly string[], limit = MAX_LISTED): string {
  const all = [...new Set(labels.map((label) => label.slice(0, MAX_LABEL_LENGTH)))].sort();
  return all.slice(0, limit).join(", ") + (all.length > limit ? " and others" : "");
}
