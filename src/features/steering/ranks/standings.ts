/**
 * Applies a policy to the nodes for all jobs at once, and returns each node's standing: its state and score. It does no
 * I/O.
 */
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import { type LinkView, measuredLinks } from "../../../beacon/quality/links.js";
import { PPM } from "../../../base/fields.js";
import { type AppliedPolicy, decide, type DecideInput, type Decision, NONE_WARNED } from "../../../policy/decide.js";
import {
  type Candidate,
  type CandidateLink,
  configuredPrice,
  isScoredPriceUnset,
  isVerifiedAndUp,
} from "../../../policy/evaluate/candidate.js";
import { buildCandidates } from "../../../policy/evaluate/candidates.js";
import type { RuleOutcome, ScoreTermResult } from "../../../policy/evaluate/evaluator.js";
import { type TargetEnds, targetEnds } from "../../../policy/evaluate/target-ends.js";
import { amongOf, comparesAcrossPools } from "../../../policy/file/among.js";
import { PREFER_ZONE_TAG, RANK_BY_DATACENTER_TAG } from "../../../policy/file/policy-fields.js";
import { oneTargetText } from "../../placement/targets/one-target.js";
import { fillInReputations } from "./missing-reputations.js";
import type { RankedClient } from "./rank.js";
import { clientsInFarSites } from "../sites/far-sites.js";
import { findLossyBoundaries, nodesBehindLoss } from "../sites/lossy-zones.js";
import type { TimedLink } from "../sites/mixed-clocks.js";
import { findSites, type Sites } from "../sites/site-latencies.js";
import { targetLatencyUs } from "../sites/target-latency.js";
import { findTargetZone, locatedEnds, type TargetZone, zonePenaltyPpm } from "../sites/zone-rule.js";

/** The minimum of fewer round trips is too noisy to tell close zones apart. */
const MIN_SAMPLES = 10;

export interface Standing {
  /** `RANK` defines the states other than `good`. */
  state: "good" | "noData" | "poor" | "refused";
  scorePpm: number;
}

export interface Standings {
  byNode: ReadonlyMap<string, Standing>;
  /** The policy counts scores that are closer than this as equal. */
  tolerancePpm: number;
  isByDatacenter: boolean;
  isAcrossPools: boolean;
  /** If all good nodes tie, these sentences say why. */
  reasonForTie: string;
  /** If the policy lacks the zone rule (--prefer-zone), the nodes whose scores that rule would lower. */
  sparedOutsiders: ReadonlySet<string>;
  /** The nodes outside the target's zone, or else in a far site. Undefined if the policy has no target. */
  farNodes: ReadonlySet<string> | undefined;
  /** The nodes whose zone loses packets on the way to the target. */
  lossyNodes: ReadonlySet<string> | undefined;
}

interface SitesInput extends Pick<DecideInput, "nodes" | "nowMs"> {
  /** A node that signs no zone has the Nomad datacenter of its client as its zone. */
  clients?: readonly (Pick<RankedClient, "id" | "datacenter"> &
    Partial<RankedClient> & { name?: string | undefined })[];
  /** Monotonic time, which only a series of calls needs. */
  atMs?: number;
}

export type RankDecision = Decision & {
  targetZone?: TargetZone;
  farNodes?: ReadonlySet<string>;
  lossyNodes?: ReadonlySet<string>;
};

/** `before` is the result of the previous call. */
export function sitesOf(input: SitesInput, cache?: ClusterCache, before?: Sites): Sites {
  const { nodes, clients = [], nowMs, atMs = 0 } = input;
  const probed = cache?.links(nodes, nowMs) ?? measuredLinks(nodes, nowMs);
  const datacenters = new Map(clients.map(({ id, datacenter }) => [id, datacenter]));
  const zones = new Map(
    nodes.map(({ name, state }) => [name, state?.record.zone ?? datacenters.get(state?.record.nomadNodeId ?? "")]),
  );
  const labelled = new Set(nodes.filter(({ state }) => state?.record.zone !== undefined).map(({ name }) => name));
  const links = probed.flatMap(timedLink);
  const lossyBoundaries = findLossyBoundaries(nodes, probed, zones, nowMs);
  return findSites({ links, zones, labelled, hasLostZone: hasLostZone(input), lossyBoundaries, atMs }, before);
}

/** Consul's view counts too, because Nomad calls a dead client ready for five minutes after an election. */
function hasLostZone({ nodes, clients = [] }: SitesInput): boolean {
  const views = new Map(nodes.map((view) => [view.name, view]));
  // A command knows only a client's ID and its name in Nomad.
  const viewsById = new Map(nodes.map((view) => [view.state?.record.nomadNodeId, view]));
  const located = clients.map(({ id, node, name, datacenter, isSchedulable = true }) => {
    const { state, presumedZone, alive } = views.get(node ?? "") ?? viewsById.get(id) ?? views.get(name ?? "") ?? {};
    return { zone: state?.record.zone ?? presumedZone ?? datacenter, isUp: isSchedulable && alive !== false };
  });
  const remaining = new Set(located.filter(({ isUp }) => isUp).map(({ zone }) => zone));
  return located.some(({ zone }) => !remaining.has(zone));
}

/** Like its other values, a link's minimum is the worse of its two ends'. */
function timedLink({ a, b, rtt, jitterUs, isExact, fiveMinutes, fromA, fromB }: LinkView): TimedLink[] {
  if (rtt === undefined) return [];
  const minimums = [fromA?.report, fromB?.report].flatMap((report) =>
    report?.rtt !== undefined && report.received >= MIN_SAMPLES ? report.rtt.minUs : [],
  );
  const [lowerMinUs, minUs = lowerMinUs] = minimums.sort((x, y) => x - y);
  const times = { rttUs: rtt.p50Us, minUs, lowerMinUs, jitterUs };
  return [{ a: a.name, b: b.name, ...times, isExact: (isExact && fiveMinutes?.isExact) === true }];
}

/**
 * Decides as a spawn does, with three differences. A node counts like the others of its site, even if it runs the
 * target. No job's allocations count. Nodes with a fault stay among the candidates. Rejects with WasmPolicyError.
 */
export async function decideForRanks(
  input: Pick<DecideInput, "nodes" | "policies" | "services" | "nowMs" | "among"> & { sites?: Sites },
): Promise<RankDecision> {
  const { nodes, sites = sitesOf(input) } = input;
  const context = { ...input, sites, pricesSameNodeAsZone: true };
  const steadyLink = (node: string, link: CandidateLink, { hosts, standIns }: TargetEnds): CandidateLink => {
    // A probed link that gets no reply must not look as good as its neighbours.
    if (link.lossPpm === PPM) return link;
    const latencyUs = targetLatencyUs(node, [...hosts, ...standIns], sites);
    if (latencyUs === undefined) return link;
    return { ...link, state: link.state === "unknown" ? "estimated" : link.state, latencyUs };
  };
  const decision = await decide({
    ...input,
    warned: NONE_WARNED,
    candidatesFor: (needed) => {
      const ends = needed.targets.map((target) => targetEnds(target, context));
      return buildCandidates(nodes, needed, context).map((candidate) => ({
        ...candidate,
        latencyUs: sites.medianUs(candidate.node) ?? candidate.latencyUs,
        jitterUs: sites.jitterUs(candidate.node) ?? candidate.jitterUs,
        links: candidate.links.map((link, i) => steadyLink(candidate.node, link, ends[i] as TargetEnds)),
        copies: candidate.copies.map(() => 0),
      }));
    },
  });
  const policy = decision.applied.at(-1)?.evaluator.policy;
  if (policy === undefined || policy.links.length === 0) return decision;
  const targets = policy.links.map(({ target }) => targetEnds(target, context));
  const names = decision.table.candidates.map(({ node }) => node);
  const targetZone = findTargetZone(targets, names, sites);
  const ranked = new Set(names);
  const clients = nodes.flatMap(({ name, state }) => (ranked.has(name) && state?.record.nomadNodeId ? name : []));
  const farNodes = clients.some((name) => targetZone.outsiders.has(name))
    ? targetZone.outsiders
    : new Set([...targetZone.outsiders, ...clientsInFarSites(locatedEnds(targets, sites), clients, sites)]);
  // A target that only a rule names gives the nodes their sides, but leaves their scores alone.
  const ofTarget = { farNodes, lossyNodes: lossyNodesOf(targets, sites) };
  return Object.assign(decision, ofTarget, policy.scoring.weights.link > 0 && { targetZone });
}

/** A target whose place is in doubt could be inside the lossy zone. */
function lossyNodesOf(targets: readonly TargetEnds[], sites: Sites): Set<string> {
  const ends = locatedEnds(targets, sites);
  if (ends.length < targets.length) return new Set();
  return nodesBehindLoss(sites.lossyBoundaries, ends.flat(), (node) => sites.of(node)?.zone);
}

/** Returns true if the policy has the zone rule, and the node is outside its target's zone. */
export function losesByZone({ applied, targetZone }: RankDecision, node: string): boolean {
  const hasRule = applied.at(-1)?.evaluator.policy?.tags.includes(PREFER_ZONE_TAG) === true;
  return hasRule && targetZone?.outsiders.has(node) === true;
}

/** Returns true if each Nomad datacenter has its own best nodes. Otherwise ranks compare within a whole node pool. */
export function isRankedByDatacenter({ applied }: Decision): boolean {
  return applied.some(({ evaluator }) => evaluator.policy?.tags.includes(RANK_BY_DATACENTER_TAG));
}

/** `warned` has the nodes with a network fault, by name. */
export function standingsOf(decision: RankDecision, warned: ReadonlyMap<string, string>): Standings {
  const { table, applied, ranking, targetZone } = decision;
  const { evaluation: scoring, evaluator } = applied.at(-1) as AppliedPolicy;
  const { policy } = evaluator;
  const scored = fillInReputations(
    table.candidates.map((_, index) => ({ terms: scoring.reasonsFor(index).terms, scorePpm: ranking.scorePpm(index) })),
    policy,
  );
  const termsByIndex = scored.map(({ terms }) => terms);
  // A cluster's only sidecar has no peer to measure, so its missing values do not give it the rank for no data.
  const isAlone = table.candidates.filter(isVerifiedAndUp).length === 1;
  const hasModule = applied.some((one) => one.evaluator.policy === undefined);
  const knownTerms = new Set(termsByIndex.flat().flatMap(({ term, value }) => (value === undefined ? [] : term.name)));
  // A value that no node has lowers all scores alike, and an unset price has a score of its own.
  const isMissing = ({ term, value }: ScoreTermResult) =>
    value === undefined && term.name !== "price" && knownTerms.has(term.name);

  const stateOf = (candidate: Candidate, index: number): Standing["state"] => {
    // A WebAssembly policy does not say whether it refused a node only because that is not measured yet.
    if (!isVerifiedAndUp(candidate) || (candidate.latencyUs === undefined && (hasModule || !isAlone))) return "noData";
    const policiesWith = (outcome: RuleOutcome) =>
      applied.filter(({ evaluation }) => evaluation.resultsFor(index).some(({ verdict }) => verdict === outcome));
    const broken = policiesWith("fail");
    if (broken.some(({ evaluator }) => evaluator.identity.mode === "enforce")) return "refused";
    if (broken.length > 0 || warned.has(candidate.node) || decision.lossyNodes?.has(candidate.node)) return "poor";
    const lacksValue = policiesWith("unknown-fails").length > 0 || termsByIndex[index]?.some(isMissing);
    return lacksValue && !isAlone ? "noData" : "good";
  };
  const tolerancePpm = Math.max(1, scoring.equalWithinPpm);
  const scoreOf = ({ node }: Candidate, index: number) => {
    const { scorePpm = 0, terms = [] } = scored[index] ?? {};
    return targetZone && losesByZone(decision, node)
      ? scorePpm - zonePenaltyPpm(terms, targetZone, tolerancePpm)
      : scorePpm;
  };
  return {
    byNode: new Map(
      table.candidates.map((one, index) => [one.node, { state: stateOf(one, index), scorePpm: scoreOf(one, index) }]),
    ),
    tolerancePpm,
    isByDatacenter: isRankedByDatacenter(decision),
    isAcrossPools: comparesAcrossPools(amongOf(policy)),
    reasonForTie: reasonForTie(termsByIndex[0] ?? [], decision),
    sparedOutsiders: new Set([...(targetZone?.outsiders ?? [])].filter((node) => !losesByZone(decision, node))),
    farNodes: decision.farNodes,
    lossyNodes: decision.lossyNodes,
  };
}

/** Names the term with the largest weight. A WebAssembly policy has no terms. */
function reasonForTie(terms: readonly ScoreTermResult[], decision: RankDecision): string {
  const main = terms.toSorted((a, b) => b.term.weight - a.term.weight)[0]?.term.name;
  if (main === "link") return reasonForLatencyTie(decision);
  if (main === "price" && decision.table.candidates.every((candidate) => configuredPrice(candidate) === undefined))
    return "No node has a traffic price. Set --beacon-price.";
  if (main === "price" && decision.table.candidates.some(isScoredPriceUnset))
    return "Only some nodes have a traffic price. Set --beacon-price on the others, to 0 if their traffic is free.";
  return `Their ${main ?? "score"} is about the same.`;
}

function reasonForLatencyTie({ applied, targetZone }: RankDecision): string {
  const links = applied.at(-1)?.evaluator.policy?.links ?? [];
  const [first = "", second] = new Set(links.flatMap(({ target }) => ("service" in target ? target.service : [])));
  const cause = targetZone?.hasOtherZones
    ? "The nodes have about the same latency to the policy's target."
    : "As far as IBRL can tell, all nodes are in one zone.";
  if (targetZone?.hasLostZone) return `${cause} The clients of another zone are down or ineligible.`;
  if (targetZone?.needsLabels)
    return (
      `${cause} If they are in several zones, set "zone" in the meta of every Nomad client, ` +
      "in its configuration or with `nomad node meta apply -node-id ID zone=NAME`."
    );
  if (second === undefined || !targetZone?.hasOtherZones) return cause;
  return `Only the farthest of the policy's targets counts. ${oneTargetText(first)}`;
}
