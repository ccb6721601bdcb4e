/** Applies a policy to the nodes for all jobs at once, and says of each node how it stands. It does no I/O. */
import type { ClusterCache } from "../../../beacon/quality/cluster-cache.js";
import { measuredLinks } from "../../../beacon/quality/links.js";
import { PPM } from "../../../beacon/records/fields.js";
import { type AppliedPolicy, decide, type DecideInput, type Decision } from "../../../policy/decide.js";
import {
  type Candidate,
  type CandidateLink,
  configuredPrice,
  isVerifiedAndUp,
} from "../../../policy/evaluate/candidate.js";
import { buildCandidates } from "../../../policy/evaluate/candidates.js";
import type { RuleOutcome, ScoreTermResult } from "../../../policy/evaluate/evaluator.js";
import { type TargetEnds, targetEnds } from "../../../policy/evaluate/target-ends.js";
import { amongOf, comparesAcrossPools } from "../../../policy/file/among.js";
import { RANK_BY_DATACENTER_TAG } from "../../../policy/file/policy-fields.js";
import { fillInReputations } from "./missing-reputations.js";
import type { RankedClient } from "./rank.js";
import { findSites, type Sites } from "./site-latencies.js";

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
}

interface SitesInput extends Pick<DecideInput, "nodes" | "nowMs"> {
  /** A node that signs no zone has the Nomad datacenter of its client as its zone. */
  clients?: readonly Pick<RankedClient, "id" | "datacenter">[];
}

/** `before` is the result of the previous call. */
export function sitesOf({ nodes, clients = [], nowMs }: SitesInput, cache?: ClusterCache, before?: Sites): Sites {
  const links = cache?.links(nodes, nowMs) ?? measuredLinks(nodes, nowMs);
  const datacenters = new Map(clients.map(({ id, datacenter }) => [id, datacenter]));
  return findSites(
    links.flatMap(({ a, b, rtt }) => (rtt === undefined ? [] : { a: a.name, b: b.name, rttUs: rtt.p50Us })),
    new Map(
      nodes.map(({ name, state }) => [name, state?.record.zone ?? datacenters.get(state?.record.nomadNodeId ?? "")]),
    ),
    before,
  );
}

/**
 * Decides as a spawn does, with three differences. A node counts like the others of its site, even if it runs the
 * target. No job's allocations count. Nodes with a fault stay among the candidates. Rejects with WasmPolicyError.
 */
export function decideForRanks(
  input: Pick<DecideInput, "nodes" | "policies" | "services" | "nowMs" | "among"> & { sites?: Sites },
): Promise<Decision> {
  const { nodes, sites = sitesOf(input) } = input;
  const context = { ...input, sites, pricesSameNodeAsZone: true };
  const steadyLink = (node: string, link: CandidateLink, { hosts, standIns }: TargetEnds): CandidateLink => {
    // A probed link that gets no reply must not look as good as its neighbours.
    if (link.lossPpm === PPM) return link;
    const rttsUs = [...hosts, ...standIns].flatMap((end) => sites.betweenUs(node, end) ?? []);
    if (rttsUs.length === 0) return link;
    return { ...link, state: link.state === "unknown" ? "estimated" : link.state, latencyUs: Math.min(...rttsUs) };
  };
  return decide({
    ...input,
    warned: new Map(),
    candidatesFor: (needed) => {
      const ends = needed.targets.map((target) => targetEnds(target, context));
      return buildCandidates(nodes, needed, context).map((candidate) => ({
        ...candidate,
        latencyUs: sites.medianUs(candidate.node) ?? candidate.latencyUs,
        links: candidate.links.map((link, i) => steadyLink(candidate.node, link, ends[i] as TargetEnds)),
        copies: candidate.copies.map(() => 0),
      }));
    },
  });
}

/** Returns true if each Nomad datacenter has its own best nodes. Otherwise ranks compare within a whole node pool. */
export function isRankedByDatacenter({ applied }: Decision): boolean {
  return applied.some(({ evaluator }) => evaluator.policy?.tags.includes(RANK_BY_DATACENTER_TAG));
}

/** `warned` has the nodes with a network fault, by name. */
export function standingsOf(decision: Decision, warned: ReadonlyMap<string, string>): Standings {
  const { table, applied, ranking } = decision;
  const { evaluation: scoring, evaluator } = applied.at(-1) as AppliedPolicy;
  const { policy } = evaluator;
  const scored = fillInReputations(
    table.candidates.map((_, index) => ({ terms: scoring.reasonsFor(index).terms, scorePpm: ranking.scorePpm(index) })),
    policy,
  );
  const termsByIndex = scored.map(({ terms }) => terms);
  // The only sidecar has no peer to measure, and no rival.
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
    if (broken.length > 0 || warned.has(candidate.node)) return "poor";
    const lacksValue = policiesWith("unknown-fails").length > 0 || termsByIndex[index]?.some(isMissing);
    return lacksValue && !isAlone ? "noData" : "good";
  };
  return {
    byNode: new Map(
      table.candidates.map((one, index) => [
        one.node,
        { state: stateOf(one, index), scorePpm: scored[index]?.scorePpm ?? 0 },
      ]),
    ),
    tolerancePpm: Math.max(1, scoring.equalWithinPpm),
    isByDatacenter: isRankedByDatacenter(decision),
    isAcrossPools: comparesAcrossPools(amongOf(policy)),
    reasonForTie: reasonForTie(termsByIndex[0] ?? [], table.candidates),
  };
}

/** Names the term with the largest weight. A WebAssembly policy has no terms. */
function reasonForTie(terms: readonly ScoreTermResult[], candidates: readonly Candidate[]): string {
  const main = terms.toSorted((a, b) => b.term.weight - a.term.weight)[0]?.term.name;
  if (main === "link")
    return 'They are about equally near the target. Zones less than 2 ms apart need the node meta "zone" to differ.';
  if (main === "price" && candidates.every((candidate) => configuredPrice(candidate) === undefined))
    return "None has a price. Set --beacon-price.";
  return `Their ${main ?? "score"} is about the same.`;
}
