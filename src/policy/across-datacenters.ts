/**
 * Ranks the nodes of several Consul datacenters together. Records name their peers without a datacenter, so each
 * datacenter is evaluated alone, and its candidates get the names NODE.DATACENTER afterwards.
 */
import { federatedName, type NodeView } from "../beacon/trust/node-view.js";
import { decide, type DecideInput, type Decision, type WarnedNodes } from "./decide.js";
import type { Candidate, CandidateLink } from "./evaluate/candidate.js";
import { areReputationsPending, buildCandidates } from "./evaluate/candidates.js";
import type { PolicyInputs } from "./evaluate/policy-inputs.js";
import { selectedInstances, type ServiceNodes } from "./evaluate/target-ends.js";
import type { LinkTarget, TrafficPart } from "./file/policy.js";
import { warningsByCause } from "./node-warnings.js";

export interface DatacenterNodes {
  name: string;
  nodes: readonly NodeView[];
  services: ServiceNodes;
}

interface WanInput extends Pick<DecideInput, "policies" | "request" | "nowMs"> {
  datacenters: readonly DatacenterNodes[];
  /** A node's latency includes the distance from this datacenter to its own. */
  origin: string;
  distanceUs: (from: string, to: string) => number | undefined;
}

export function decideAcrossDatacenters(input: WanInput): Promise<Decision> {
  const { datacenters, nowMs } = input;
  const warnings = datacenters.map(({ name, nodes }) => ({ datacenter: name, ...warningsByCause(nodes, nowMs) }));
  const warnedAs = (cause: keyof WarnedNodes) =>
    new Map(
      warnings.flatMap(({ datacenter, [cause]: reasons }) =>
        [...reasons].map(([node, why]) => [federatedName({ node, datacenter }), why] as const),
      ),
    );
  return decide({
    ...input,
    nodes: datacenters.flatMap(({ nodes }) => nodes.map(withDatacenterInName)),
    warned: { starved: warnedAs("starved"), faulty: warnedAs("faulty") },
    // A datacenter that is too small for reputations must not lose by that.
    unrated: datacenters.some(({ nodes }) => areReputationsPending(nodes)),
    candidatesFor: (needed) => datacenters.flatMap((datacenter) => candidatesOf(datacenter, needed, input)),
  });
}

export function withDatacenterInName(view: NodeView): NodeView {
  return { ...view, name: federatedName({ node: view.name, datacenter: view.datacenter }) };
}

function candidatesOf(own: DatacenterNodes, needed: PolicyInputs, input: WanInput): Candidate[] {
  const local = {
    ...needed,
    targets: needed.targets.map((target) => findTarget(target, own) ?? target),
    traffic: needed.traffic?.map((part) => ({ ...part, to: destinationFrom(own, part.to, input) })),
  };
  const wanLinks = needed.targets.map((target) => wanLinkTo(target, own, input));
  const distanceUs = input.distanceUs(input.origin, own.name);
  return buildCandidates(own.nodes, local, { nowMs: input.nowMs, services: own.services }).map((one) => ({
    ...one,
    node: federatedName(one),
    latencyUs: one.latencyUs === undefined || distanceUs === undefined ? undefined : one.latencyUs + distanceUs,
    latencyEstimated: one.latencyEstimated || own.name !== input.origin,
    links: one.links.map((link, i) => wanLinks[i] ?? link),
  }));
}

/** Returns the target by its local name, or undefined if the datacenter does not have it. */
function findTarget(
  target: LinkTarget,
  { name: datacenter, nodes, services }: DatacenterNodes,
): LinkTarget | undefined {
  if ("service" in target) return selectedInstances(target.service, services).length > 0 ? target : undefined;
  const found = nodes.find(({ name: node }) => [node, federatedName({ node, datacenter })].includes(target.node));
  return found && { node: found.name };
}

function destinationFrom(own: DatacenterNodes, to: TrafficPart["to"], { datacenters }: WanInput): TrafficPart["to"] {
  if (typeof to === "string") return to;
  return findTarget(to, own) ?? (datacenters.some((other) => findTarget(to, other)) ? "other-datacenter" : to);
}

/** Estimates the link to a target that only other datacenters have. */
function wanLinkTo(target: LinkTarget, own: DatacenterNodes, input: WanInput): CandidateLink | undefined {
  const holders = input.datacenters.filter((datacenter) => findTarget(target, datacenter));
  const distancesUs = holders.flatMap(({ name }) => input.distanceUs(own.name, name) ?? []);
  if (holders.includes(own) || distancesUs.length === 0) return undefined;
  return { state: "estimated", latencyUs: Math.min(...distancesUs), lossPpm: undefined };
}
