/** Finds the nodes by which the latency and the price to a policy's target are judged. It does no I/O. */
import { isInService, isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import type { LinkTarget } from "../file/policy.js";
import { isDnsName, parseSelector } from "../file/service-selector.js";

/** With several stand-ins, one that fails does not make its whole zone look unreachable. */
const MAX_STAND_INS = 3;

export interface TargetInstance {
  /** The name of a Consul node or, in Nomad's registry, the ID of a client. */
  node: string;
  /** This unsigned label counts only if the node has no running sidecar. */
  zone?: string | undefined;
  tags?: readonly string[];
  /** The state of the instance's checks or of its Nomad client, if that keeps it from counting. */
  unusable?: "critical" | "maintenance" | "warning" | "not-ready" | undefined;
  /** The nodes that are known to be beside the instance. By default, some nodes of its zone stand in. */
  standIns?: readonly string[];
  /** True if those nodes are only slightly nearer than the nodes of another site. */
  isZoneUncertain?: boolean | undefined;
}

/** Maps a selector to the instances of its service, whatever their tags and their health. */
export type ServiceNodes = ReadonlyMap<string, readonly TargetInstance[]>;

export interface TargetContext {
  nodes: readonly NodeView[];
  services?: ServiceNodes | undefined;
  /** Sites divide the zones by latency. Without them, only the zones that the nodes have signed count. */
  sites?: {
    of(node: string): { zone: string | undefined } | undefined;
    largestIn(zone: string): readonly string[];
    guesses: ReadonlyMap<string, { isClear: boolean }>;
  };
}

export interface TargetEnds {
  /** The nodes that run the target. */
  hosts: string[];
  /** The nodes that are in the zone of an instance that no sidecar measures. */
  standIns: string[];
  /** True if the stand-ins are from a measured location that has no clear lead. */
  isZoneUncertain?: boolean;
}

export function targetEnds(target: LinkTarget, context: TargetContext): TargetEnds {
  if ("node" in target) return { hosts: [target.node], standIns: [] };
  const { service } = target;
  const selected = selectedInstances(service, context.services);
  const located = selected.map((one) => locateInstance(service, one, context));
  return {
    hosts: located.flatMap(({ host }) => host?.name ?? []),
    standIns: [...new Set(located.flatMap(({ standIns }) => standIns))],
    ...(selected.some(({ isZoneUncertain }) => isZoneUncertain) && { isZoneUncertain: true }),
  };
}

/** Returns the healthy instances that have the selector's tag. */
export function selectedInstances<T extends TargetInstance>(
  selector: string,
  services: ReadonlyMap<string, readonly T[]> | undefined,
): T[] {
  const { tag } = parseSelector(selector);
  return (services?.get(selector) ?? []).filter((instance) => instance.unusable === undefined && hasTag(instance, tag));
}

/** Like Consul's DNS, this ignores the tag's case. Every instance matches if no tag is wanted. */
export function hasTag({ tags = [] }: Pick<TargetInstance, "tags">, wanted: string | undefined): boolean {
  return wanted === undefined || tags.some((tag) => tag.toLowerCase() === wanted.toLowerCase());
}

/** Returns the instance's zone and stand-ins, and its node if that has signed a state. */
export function locateInstance(selector: string, instance: TargetInstance, context: TargetContext) {
  const isInNomad = parseSelector(selector).namespace !== undefined;
  const host = (isDnsName(selector) ? [] : context.nodes).find(
    ({ name, state }) => state && instance.node === (isInNomad ? state.record.nomadNodeId : name),
  );
  const zone = (host && zoneOf(host, context)) ?? instance.zone;
  return { host, zone, standIns: host && isInService(host) ? [] : standInsOf({ ...instance, zone }, context) };
}

/** A slow node is a site of its own, so only the zone's largest site stands in. */
function standInsOf({ zone, standIns = [] }: TargetInstance, context: TargetContext): string[] {
  const site = standIns.length > 0 || zone === undefined ? standIns : context.sites?.largestIn(zone);
  const usable = context.nodes
    .filter((view) => site?.includes(view.name) ?? zoneOf(view, context) === zone)
    .filter((view) => isTrusted(view.trust) && isInService(view))
    .map(({ name }) => name);
  // One stand-in whose zone is an unclear guess would put the target's zone in doubt too.
  const certain = usable.filter((name) => context.sites?.guesses.get(name)?.isClear !== false);
  return (certain.length > 0 ? certain : usable).sort().slice(0, MAX_STAND_INS);
}

export function zoneOf({ name, state }: NodeView, { sites }: TargetContext): string | undefined {
  return state?.record.zone ?? sites?.of(name)?.zone;
}
