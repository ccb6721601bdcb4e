/**
 * Builds candidates from NodeViews. A candidate has the values of the node's verified records, its network quality as
 * its links show it, and the further values that the policies need (PolicyInputs).
 */
import { disputedLinks, type LinkView, linksOfNode, linkStateIgnoringRttDispute } from "../../beacon/quality/links.js";
import { OBSERVERS_PER_NODE } from "../../beacon/quality/draw.js";
import { dependabilityOf } from "../../beacon/quality/uptime.js";
import {
  beaconWithMeasuredBandwidth,
  isTrusted,
  isInService,
  effectiveNetworkValues,
  type NodeView,
} from "../../beacon/trust/node-view.js";
import { classifyDestination, type Location, trafficPrice } from "../../beacon/records/prices.js";
import { bandwidthKbit, type Beacon, freeBandwidthKbit } from "../../beacon/records/record.js";
import type { Candidate, CandidateLink } from "./candidate.js";
import type { PolicyInputs } from "./policy-inputs.js";
import type { CopyGroup, LinkTarget, TrafficPart } from "../file/policy.js";
import { type TargetContext, type TargetEnds, targetEnds } from "./target-ends.js";

/**
 * Describes a node's jobs and free capacity when a job is being placed. This can be newer than the node's signed
 * record.
 */
export interface NodeLoad extends Partial<
  Pick<Candidate, "freeCpuPpm" | "freeMemoryPpm" | "freeBandwidthKbit" | "freeBandwidthPpm">
> {
  /** The Nomad job ID of each workload that is running, starting or was just placed on the node. */
  jobs: readonly string[];
}
/** Keyed by Consul node name. */
export type NodeLoads = ReadonlyMap<string, NodeLoad>;

export interface NodeAvailability {
  node: string;
  /** Why the node cannot run any workload at present. It is undefined if the node is usable. */
  problem: string | undefined;
  load: NodeLoad;
}

export interface CandidateContext extends Omit<TargetContext, "nodes"> {
  /** The time is in Unix milliseconds. Link measurements that are stale at this time are ignored. */
  nowMs: number;
  /**
   * Omit the nodes' loads if the ranking must not depend on them. A job's allocations are then counted from the nodes'
   * signed records.
   */
  loads?: NodeLoads | undefined;
  /** If this is true, traffic to a target on the same node is not free, but costs as much as to a neighbour. */
  pricesSameNodeAsZone?: boolean;
}

export function buildCandidates(
  nodes: readonly NodeView[],
  inputs: PolicyInputs,
  { nowMs, loads, pricesSameNodeAsZone = false, ...context }: CandidateContext,
): Candidate[] {
  const endsOf = (target: LinkTarget) => targetEnds(target, { ...context, nodes });
  const links = inputs.targets.map((target) => createNearestLinkLookup(endsOf(target), nodes, nowMs));
  const jobs = new Map(nodes.map((view) => [view.name, loads?.get(view.name)?.jobs ?? signedJobs(view)]));
  const copies = inputs.copies.map((asked) => createCopyCounter(asked, nodes, jobs, nowMs));
  const disputed = inputs.disputedLinks ? disputedLinks(nodes, nowMs) : undefined;
  const priceOf = inputs.traffic && priceForTraffic(inputs.traffic, nodes, endsOf, pricesSameNodeAsZone);
  return nodes.map((view) => {
    const load = loads?.get(view.name);
    return {
      workloadCount: load?.jobs.length,
      freeCpuPpm: load?.freeCpuPpm,
      freeMemoryPpm: load?.freeMemoryPpm,
      disputedLinks: view.state === undefined ? undefined : disputed?.get(view.name),
      dependabilityPpm: inputs.uptime && view.uptime && ppm(dependabilityOf(view.uptime)),
      internetPriceMicroUsdPerGb:
        inputs.internetPrice && isTrusted(view.trust) ? view.state?.record.prices?.internet : undefined,
      links: links.map((of) => of(view.name)),
      copies: copies.map((of) => of(view)),
      ...policyIndependentValues(view),
      ...priceOf?.(view),
      ...(loads && { freeBandwidthKbit: load?.freeBandwidthKbit, freeBandwidthPpm: load?.freeBandwidthPpm }),
    };
  });
}

/**
 * Returns the job IDs of the running and pending allocations in the node's signed record, or undefined if they are
 * unknown.
 */
function signedJobs({ trust, state }: NodeView): string[] | undefined {
  const workloads = isTrusted(trust) ? state?.record.workloads : undefined;
  return workloads?.filter(({ status }) => status === "running" || status === "pending").map(({ job }) => job);
}

/**
 * A node is sure to have a reputation after it has signed this many records, which takes about 5 minutes. A large
 * cluster needs 15 s (3 records) per node instead, because its nodes observe each other in rotation.
 */
const WARM_UP_RECORDS = 60;
const WARM_UP_RECORDS_PER_NODE = 3;
/** A smaller cluster cannot compute reputations (beacon/quality/reputation.ts). */
const MIN_NODES_FOR_REPUTATION = 4;

/**
 * Returns true if some node lacks a reputation because the cluster is too small or too young. Nodes cannot cause this
 * by withholding their observations of others.
 */
export function areReputationsPending(nodes: readonly NodeView[]): boolean {
  const up = nodes.filter(({ trust, alive }) => isTrusted(trust) && alive === true);
  return (
    up.some(({ reputation }) => reputation === undefined) &&
    (up.length < MIN_NODES_FOR_REPUTATION ||
      up.every(
        ({ beacon }) =>
          (beacon?.record.sequence ?? 0) <=
          Math.max(WARM_UP_RECORDS, WARM_UP_RECORDS_PER_NODE * Math.min(up.length, OBSERVERS_PER_NODE)),
      ))
  );
}

function policyIndependentValues(view: NodeView) {
  const trusted = isTrusted(view.trust);
  const beacon = trusted || view.trust === "federated" ? view.beacon : undefined;
  const state = trusted ? view.state : undefined;
  const record = beacon?.record;
  const network = beacon === undefined ? {} : effectiveNetworkValues(view);
  return {
    node: view.name,
    datacenter: view.datacenter,
    trust: view.trust,
    alive: isInService(view),
    publicKey: beacon?.key.hex ?? state?.key.hex,
    beaconHash: beacon?.hash,
    stateHash: state?.hash,
    latencyUs: network.latencyUs,
    latencyEstimated: network.source === "estimated",
    jitterUs: network.jitterUs,
    lossPpm: ppm(network.lossRatio),
    queueDepth: record?.queueDepth,
    priceMicroUsdPerGb: record?.priceMicroUsdPerGb,
    isDefaultPrice: record?.isDefaultPrice,
    reputationPpm: beacon === undefined ? undefined : ppm(view.reputation?.score),
    declaredReputationPpm: ppm(record?.declaredReputation),
    ...freeBandwidthValues(beacon === undefined ? {} : beaconWithMeasuredBandwidth(view)),
    capabilities: record?.capabilities,
    workloads: state?.record.workloads?.length,
  };
}

export function freeBandwidthValues(
  record: Partial<Beacon>,
): Pick<Candidate, "freeBandwidthKbit" | "freeBandwidthPpm"> {
  const freeKbit = freeBandwidthKbit(record);
  return {
    freeBandwidthKbit: freeKbit,
    freeBandwidthPpm:
      freeKbit === undefined ? undefined : Math.round((1_000_000 * freeKbit) / Math.max(1, bandwidthKbit(record) ?? 0)),
  };
}

/**
 * Returns a function that computes a node's average price per GB for this traffic mix. Traffic that stays on the node
 * is free. The price counts as not set if most of the bytes that leave the node have only the default price.
 */
function priceForTraffic(
  traffic: readonly TrafficPart[],
  nodes: readonly NodeView[],
  endsOf: (target: LinkTarget) => TargetEnds,
  pricesSameNodeAsZone = false,
): (view: NodeView) => Pick<Candidate, "priceMicroUsdPerGb" | "isDefaultPrice"> {
  const parts = traffic.map(({ to, ...part }) => {
    const { hosts = [], standIns = [] }: Partial<TargetEnds> = typeof to === "string" ? {} : endsOf(to);
    return {
      ...part,
      destination: typeof to === "string" ? to : undefined,
      hosts,
      ends: nodes.filter(({ name }) => hosts.includes(name) || standIns.includes(name)),
    };
  });
  const whole = parts.reduce((sum, { share }) => sum + share, 0);
  return (view) => {
    const { priceMicroUsdPerGb: basePrice, isDefaultPrice } = view.beacon?.record ?? {};
    if (basePrice === undefined || !isTrusted(view.trust)) return { priceMicroUsdPerGb: undefined, isDefaultPrice };
    let amount = 0;
    const shares = { set: 0, unset: 0 };
    for (const { share, zone, range, direction = "out", destination, hosts, ends } of parts) {
      const classify = (end: Pick<NodeView, "datacenter" | "state">) =>
        end === view && hosts.includes(view.name) && !pricesSameNodeAsZone
          ? ("same-node" as const)
          : classifyDestination(locationOf(view), locationOf(end, zone));
      const each = ends.length > 0 ? ends.map(classify) : [classify({ datacenter: view.datacenter }) ?? destination];
      if (each.includes("same-node")) continue;
      const cheapest = each
        .map((to = "unknown") => ({ to: range === undefined ? to : ("range" as const), range }))
        .map((end) => ({ priceMicroUsdPerGb: basePrice, ...trafficPrice(view, end, direction) }))
        .reduce((a, b) => (b.priceMicroUsdPerGb < a.priceMicroUsdPerGb ? b : a));
      amount += share * cheapest.priceMicroUsdPerGb;
      shares[cheapest.isDefaultPrice ? "unset" : "set"] += share;
    }
    const isSet = view.state?.record.prices !== undefined && shares.set >= shares.unset;
    return { priceMicroUsdPerGb: Math.round(amount / whole), isDefaultPrice: isSet ? undefined : isDefaultPrice };
  };
}

function locationOf({ datacenter, state }: Pick<NodeView, "datacenter" | "state">, measuredZone?: string): Location {
  const zone = state?.record.zone ?? measuredZone;
  return zone === undefined ? { datacenter } : { datacenter, zone };
}

const UNKNOWN_LINK: CandidateLink = { state: "unknown", latencyUs: undefined, lossPpm: undefined };
const LINK_TO_SELF: CandidateLink = { state: "here", latencyUs: 0, lossPpm: 0 };

/**
 * Returns a function that gives a node's link to the nearest node of the target. An unknown latency counts as the
 * farthest.
 */
function createNearestLinkLookup(
  { hosts, standIns }: TargetEnds,
  nodes: readonly NodeView[],
  nowMs: number,
): (node: string) => CandidateLink {
  const ends = [...hosts, ...standIns];
  const nearest = new Map<string, CandidateLink>();
  for (const end of nodes.filter(({ name }) => ends.includes(name))) {
    for (const link of linksOfNode(end, nodes, nowMs)) {
      const fact = toCandidateLink(link);
      const closest = nearest.get(link.b.name);
      if (closest === undefined || (fact.latencyUs ?? Infinity) < (closest.latencyUs ?? Infinity))
        nearest.set(link.b.name, fact);
    }
  }
  return (node) => (ends.includes(node) ? LINK_TO_SELF : (nearest.get(node) ?? UNKNOWN_LINK));
}

/** The latency is an estimate only if the link is not probed. A link whose probes get no reply has no latency. */
function toCandidateLink(link: LinkView): CandidateLink {
  const { rtt, estimateUs, lossRatio } = link;
  const { state } = linkStateIgnoringRttDispute(link);
  const latencyUs = state === "estimated" ? estimateUs : rtt?.p50Us;
  return { state, latencyUs: latencyUs === undefined ? undefined : Math.round(latencyUs), lossPpm: ppm(lossRatio) };
}

/**
 * Returns a function that counts the matching jobs' allocations on a node, in its datacenter or near it, as `copies.by`
 * says. The function returns undefined if the count is unknown.
 */
function createCopyCounter(
  copies: CopyGroup,
  nodes: readonly NodeView[],
  jobs: ReadonlyMap<string, readonly string[] | undefined>,
  nowMs: number,
): (view: NodeView) => number | undefined {
  const own = new Map(
    [...jobs].map(([node, all]) => [
      node,
      all?.filter((job) => copies.jobs.some((counted) => matchesJobPattern(counted, job))).length,
    ]),
  );
  if (copies.by === "node") return ({ name }) => own.get(name);
  if (copies.by === "datacenter") {
    const sums = new Map<string, number>();
    for (const { name, datacenter } of nodes) sums.set(datacenter, (sums.get(datacenter) ?? 0) + (own.get(name) ?? 0));
    return ({ name, datacenter }) => (own.get(name) === undefined ? undefined : sums.get(datacenter));
  }
  const holders = nodes.filter(({ name }) => (own.get(name) ?? 0) > 0);
  const links = holders.map((holder) => ({
    holder,
    to: createNearestLinkLookup({ hosts: [holder.name], standIns: [] }, nodes, nowMs),
  }));
  return ({ name }) =>
    links.reduce<number | undefined>((sum, { holder, to }) => {
      if (holder.name === name || sum === undefined) return sum;
      const { latencyUs } = to(name);
      if (latencyUs === undefined) return undefined; // The other node might be near, so the total is unknown too.
      return latencyUs < (copies.nearerThanUs ?? 0) ? sum + (own.get(holder.name) ?? 0) : sum;
    }, own.get(name));
}

function matchesJobPattern(pattern: string, job: string): boolean {
  return pattern.endsWith("*") ? job.startsWith(pattern.slice(0, -1)) : job === pattern;
}

function ppm(ratio: number | undefined): number | undefined {
  return ratio === undefined ? undefined : Math.round(ratio * 1_000_000);
}
