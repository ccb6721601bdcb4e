/** Finds the nodes by which the latency and the price to a policy's target are judged. It does no I/O. */
import { isInService, isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import type { LinkTarget } from "../file/policy.js";
import { parseSelector } from "../file/service-selector.js";

/** With several stand-ins, one that fails does not make its whole zone look unreachable. */
const MAX_STAND_INS = 3;

export interface TargetInstance {
  /** This is the name of a Consul node or, in Nomad's registry, the ID of a client. */
  node: string;
  /** This unsigned label counts only if the node has no running sidecar. */
  zone?: string | undefined;
  tags?: readonly string[];
}

/** Maps a selector to the healthy instances of its service, whatever their tags. */
export type ServiceNodes = ReadonlyMap<string, readonly TargetInstance[]>;

export interface TargetContext {
  nodes: readonly NodeView[];
  services?: ServiceNodes | undefined;
  /** Sites divide the zones by latency. Without them, only the zones that the nodes have signed count. */
  sites?: { of(node: string): { zone: string | undefined } | undefined; largestIn(zone: string): readonly string[] };
}

export interface TargetEnds {
  /** These nodes run the target. */
  hosts: string[];
  /** These nodes are in the zone of an instance that no sidecar measures. */
  standIns: string[];
}

export function targetEnds(target: LinkTarget, context: TargetContext): TargetEnds {
  if ("node" in target) return { hosts: [target.node], standIns: [] };
  const located = locateInstances(target.service, context);
  const zones = new Set(located.flatMap(({ host, zone }) => (host && isInService(host) ? [] : (zone ?? []))));
  return {
    hosts: located.flatMap(({ host }) => host?.name ?? []),
    standIns: [...zones].flatMap((zone) => standInsOf(zone, context)),
  };
}

/** Returns the instances that have the selector's tag. */
export function selectedInstances(selector: string, services: ServiceNodes | undefined): TargetInstance[] {
  const { tag } = parseSelector(selector);
  return (services?.get(selector) ?? []).filter((instance) => hasTag(instance, tag));
}

/** Like Consul's DNS, this ignores the tag's case. Every instance matches if no tag is wanted. */
export function hasTag({ tags = [] }: Pick<TargetInstance, "tags">, wanted: string | undefined): boolean {
  return wanted === undefined || tags.some((tag) => tag.toLowerCase() === wanted.toLowerCase());
}

/** Returns the selected instances, each with its zone and with the node whose sidecar has signed a state, if any. */
export function locateInstances(selector: string, context: TargetContext) {
  const isInNomad = parseSelector(selector).namespace !== undefined;
  return selectedInstances(selector, context.services).map(({ node, zone, tags = [] }) => {
    const host = context.nodes.find(
      ({ name, state }) => state && node === (isInNomad ? state.record.nomadNodeId : name),
    );
    return { host, zone: (host && zoneOf(host, context)) ?? zone, tags };
  });
}

/** A slow node is a site of its own, so only the zone's largest site stands in. */
function standInsOf(zone: string, context: TargetContext): string[] {
  const site = context.sites?.largestIn(zone);
  return context.nodes
    .filter((view) => site?.includes(view.name) ?? zoneOf(view, context) === zone)
    .filter((view) => isTrusted(view.trust) && isInService(view))
    .map(({ name }) => name)
    .sort()
    .slice(0, MAX_STAND_INS);
}

function zoneOf({ name, state }: NodeView, { sites }: TargetContext): string | undefined {
  return state?.record.zone ?? sites?.of(name)?.zone;
}
