/**
 * Decides which nodes can run a workload, in which order, and why. A node must satisfy both the cluster's policy and
 * the request's. The request's policy gives the score; without one, the cluster's does. The module is pure: it reads
 * nothing and places nothing.
 *
 *   const decision = await decide({ nodes, policies: { cluster, spawn }, nowMs, request: { job: "web" } });
 *   const [first] = requireMatch(decision).best(1);
 */
import type { NodeView } from "../beacon/trust/node-view.js";
import { defaultPolicy } from "./default-policy.js";
import { worseStatuses } from "./evaluate/apply-rules.js";
import type { Candidate } from "./evaluate/candidate.js";
import { CandidateTable } from "./evaluate/candidate-table.js";
import {
  buildCandidates,
  areReputationsPending,
  type CandidateContext,
  type NodeAvailability,
} from "./evaluate/candidates.js";
import {
  type Evaluation,
  type Evaluator,
  type LimitMode,
  type CandidateReasons,
  POLICY_ROLES,
  STATUS_CODES,
  type CandidateStatus,
  STATUS_NAMES,
} from "./evaluate/evaluator.js";
import { type PolicyInputs, policyInputsOf } from "./evaluate/policy-inputs.js";
import type { Policy, ScoreRange, TrafficPart } from "./file/policy.js";
import { Ranking } from "./evaluate/ranking.js";
import { basePriceWarning, hasPrice, partlyPricedWarning, substitutePrice } from "./evaluate/unset-prices.js";
import { warningsByCause } from "./node-warnings.js";

export type PolicyRole = (typeof POLICY_ROLES)[number];
/**
 * These score ranges and best values are computed over all candidates. A decision record that was shortened to fit into
 * KV lacks some candidates, so a replay takes these values from the record.
 */
export interface RecordedScoreRanges {
  /** Each policy has a map from the name of a score term, such as `latency`, to the values that score 1 and 0. */
  scales: Partial<Record<PolicyRole, ReadonlyMap<string, ScoreRange> | undefined>>;
  /** The best score among the candidates, followed by the best value of each of the policy's `prefer` tie-breakers. */
  bestValues: readonly number[];
}
/** If the cluster and the spawn request each have a policy, both apply. If neither has, decide() uses the default. */
export type Policies = Partial<Record<PolicyRole, Evaluator | undefined>>;

export interface PlacementRequest {
  /** The workload's Nomad job ID. The rules anti_affinity and spread count its copies, unless they name other jobs. */
  job?: string | undefined;
  /** The default is `hard`. Failover sets `rank`, so that most limits only order the nodes and do not exclude them. */
  limits?: LimitMode | undefined;
  /** The measured split of the workload's traffic by destination, if any. It overrides the policies' `traffic`. */
  traffic?: readonly TrafficPart[] | undefined;
  /** Why the workload must leave its node. It is recorded, but does not affect the decision. */
  move?: MoveReason | undefined;
  /** The nodes that were ruled out before the policies were applied. The list is only recorded. */
  leftOut?: readonly LeftOutNode[] | undefined;
}

export interface LeftOutNode {
  node: string;
  reason: string;
}

export interface MoveReason {
  from: string;
  /** The cause is one of the sidecar's MOVE_CAUSES. A record from a later release can have another value. */
  cause: string;
  /** One text for each rule that the node broke. */
  broken: readonly string[];
  /** The node had been breaking rules for this time. Absent if no rule was broken. */
  brokenForMs?: number;
}

/** The nodes that are chosen only if no better one can be, with the reason for each. */
export type WarnedNodes = Readonly<Record<"starved" | "faulty", ReadonlyMap<string, string>>>;
export const NONE_WARNED: WarnedNodes = { starved: new Map(), faulty: new Map() };

export interface DecideInput extends CandidateContext, Pick<PolicyInputs, "acceptsFederated"> {
  nodes: readonly NodeView[];
  policies: Policies;
  request?: PlacementRequest;
  /** Only these nodes are candidates; the default is all. The links and workloads of the other nodes still count. */
  among?: ReadonlySet<string>;
  /** False for a node that should appear in the ranking, but that the caller will not choose. */
  mayTake?: (node: string) => boolean;
  /** The default is warningsByCause(). */
  warned?: WarnedNodes;
  /** A caller whose nodes are not one cluster, or that corrects their values, builds the candidates itself. */
  candidatesFor?: (needed: PolicyInputs) => Candidate[];
  /** The default is areReputationsPending(). */
  unrated?: boolean;
}

export interface RankedNode {
  node: string;
  /** The best node has rank 1. An excluded node has no rank. */
  place: number | undefined;
  /** Nodes that are equally good, and so are ordered arbitrarily, share the rank of the first of them. */
  sharedPlace: number | undefined;
  candidate: Candidate;
  status: CandidateStatus;
  scorePpm: number;
  /** The ranking compares this score, which is rounded so that nearly equal scores are tied. */
  comparedPpm: number;
}

export interface AppliedPolicy {
  role: PolicyRole;
  evaluator: Evaluator;
  evaluation: Evaluation;
}

/** Ranking.decidedBy() returns these names if two nodes are tied and their order is arbitrary. */
const ARBITRARY_TIE_BREAKERS: ReadonlySet<string> = new Set(["hash", "name"]);

export class Decision {
  #indexByNode: Map<string, number> | undefined;

  constructor(
    readonly table: CandidateTable,
    readonly applied: readonly AppliedPolicy[],
    readonly ranking: Ranking,
    readonly request: PlacementRequest,
    readonly nowMs: number,
  ) {}

  /**
   * Returns up to `count` of the best nodes that are not excluded. Nodes that violate a permissive policy come last.
   */
  best(count: number): RankedNode[] {
    return this.#toRankedNodes(this.ranking.best(count));
  }

  /** Returns all candidates in rank order, with the excluded ones last. */
  all(): RankedNode[] {
    return this.#toRankedNodes([...this.ranking.order()]);
  }

  /** Returns the candidates that are not excluded, in rank order. */
  usable(): RankedNode[] {
    return this.all().filter(({ status }) => status !== "excluded");
  }

  get policyNames(): string[] {
    return this.applied.map(({ evaluator }) => evaluator.identity.name);
  }

  /** The warning is set if the scores depend on prices that only some nodes have, or overlook those for the internet. */
  get priceWarning(): string | undefined {
    const policy = this.applied.at(-1)?.evaluator.policy;
    return partlyPricedWarning(this.table.candidates, policy) ?? basePriceWarning(this.table.inputs, policy);
  }

  /** Returns the node's index in the candidate table, or undefined if it was not a candidate. */
  indexOf(node: string): number | undefined {
    this.#indexByNode ??= new Map(this.table.candidates.map((candidate, index) => [candidate.node, index]));
    return this.#indexByNode.get(node);
  }

  /**
   * Returns how the node fares under each policy's rules and score terms. The list is empty if the node was not a
   * candidate.
   */
  reasonsFor(node: string): { role: PolicyRole; reasons: CandidateReasons }[] {
    const index = this.indexOf(node);
    return index === undefined ? [] : this.reasonsByIndex(index);
  }

  /** Returns the node's rank, starting at 1, or undefined if it was excluded or not a candidate. */
  placeOf(node: string): number | undefined {
    return this.all().find((ranked) => ranked.node === node)?.place;
  }

  reasonsByIndex(index: number): { role: PolicyRole; reasons: CandidateReasons }[] {
    return this.applied.map(({ role, evaluation }) => ({ role, reasons: evaluation.reasonsFor(index) }));
  }

  count(status: CandidateStatus): number {
    return this.ranking.statuses.reduce((count, code) => count + Number(code === STATUS_CODES[status]), 0);
  }

  #toRankedNodes(indices: readonly number[]): RankedNode[] {
    const { ranking, table } = this;
    let shared = 0;
    return indices.map((index, i) => {
      const status = STATUS_NAMES[ranking.statuses[index] as 0 | 1 | 2];
      const before = indices[i - 1];
      if (before === undefined || !ARBITRARY_TIE_BREAKERS.has(ranking.decidedBy(before, index))) shared = i + 1;
      const isExcluded = status === "excluded";
      const candidate = table.candidates[index] as Candidate;
      return {
        node: candidate.node,
        place: isExcluded ? undefined : i + 1,
        sharedPlace: isExcluded ? undefined : shared,
        candidate,
        status,
        scorePpm: ranking.scorePpm(index),
        comparedPpm: ranking.comparedPpm(index),
      };
    });
  }
}

/** Decides among the sound nodes. If none of them will do, it adds the starved ones, and then the faulty ones. */
export async function decide(input: DecideInput): Promise<Decision> {
  const { nodes, nowMs, request = {}, mayTake = () => true, warned = warningsByCause(nodes, nowMs) } = input;
  const among = [...(input.among ?? nodes.map(({ name }) => name))];
  const tiers = [warned.starved, warned.faulty].filter((tier) => among.some((node) => tier.has(node)));
  for (const first of tiers.keys()) {
    const avoided = new Map(tiers.slice(first).flatMap((tier) => [...tier]));
    const leftOut = among.flatMap((node) => {
      const reason = avoided.get(node);
      return reason === undefined ? [] : [{ node, reason }];
    });
    const decision = await decideFromViews({
      ...input,
      among: new Set(among.filter((node) => !avoided.has(node))),
      request: { ...request, leftOut: [...leftOut, ...(request.leftOut ?? [])] },
    });
    if (decision.usable().some(({ node }) => mayTake(node))) return decision;
  }
  return decideFromViews(input);
}

async function decideFromViews(input: DecideInput): Promise<Decision> {
  const { nodes, policies, nowMs, request = {}, among } = input;
  const declared = policyInputsOf(filePoliciesOf(policies), request.job);
  const traffic = request.traffic ?? declared.traffic;
  const needed = { ...declared, traffic, internetPrice: traffic === undefined && scoresInternetPrice(input) };
  const all = input.candidatesFor?.(needed) ?? buildCandidates(nodes, needed, input);
  const candidates = among === undefined ? all : all.filter(({ node }) => among.has(node));
  const hasPrices = candidates.some(hasPrice);
  const applied = (policies.cluster ?? policies.spawn) ? policies : { spawn: defaultPolicy({ hasPrices }) };
  const inputs = {
    ...needed,
    unrated: (input.unrated ?? areReputationsPending(nodes)) || undefined,
    acceptsFederated: input.acceptsFederated,
    hasInternetPrices: nodes.some(({ state }) => state?.record.prices?.internet !== undefined),
    linearPrices: !hasPrices,
    substitutePriceMicroUsdPerGb: substitutePrice(candidates, filePoliciesOf(applied)),
  };
  return decideAmong(new CandidateTable(candidates, inputs), applied, request, nowMs);
}

function scoresInternetPrice({ policies, nodes, acceptsFederated }: DecideInput): boolean {
  const scoring = policies.spawn ?? policies.cluster;
  // Other clusters share only their base prices, which must not be compared with this cluster's internet prices.
  if ((acceptsFederated || scoring?.policy?.federated) && nodes.some(({ trust }) => trust === "federated"))
    return false;
  // Without any policy, the default one applies, which has the tag.
  return scoring === undefined || scoring.policy?.scoring.internetPrice === true;
}

function filePoliciesOf(policies: Policies): Policy[] {
  return POLICY_ROLES.flatMap((role) => policies[role]?.policy ?? []);
}

/** Decides among candidates that are already built, as in a replay or a what-if evaluation. */
export async function decideAmong(
  table: CandidateTable,
  policies: Policies,
  request: PlacementRequest,
  nowMs: number,
  recorded?: RecordedScoreRanges,
): Promise<Decision> {
  const applied: AppliedPolicy[] = [];
  let statuses: Uint8Array = new Uint8Array(table.size);
  const broken = new Uint8Array(table.size);
  for (const role of POLICY_ROLES) {
    const evaluator = policies[role];
    if (evaluator === undefined) continue;
    const evaluation = await evaluator.evaluate({
      table,
      job: request.job,
      limits: request.limits,
      prior: statuses,
      scales: recorded?.scales[role],
    });
    statuses = worseStatuses(statuses, evaluation.statuses);
    for (let i = 0; i < broken.length; i++) broken[i] = (broken[i] as number) + (evaluation.broken[i] as number);
    applied.push({ role, evaluator, evaluation });
  }
  const scored = applied.at(-1);
  if (scored === undefined) throw new RangeError("a decision needs a policy");
  const ranking = new Ranking({
    table,
    statuses,
    broken,
    scored: scored.evaluation,
    job: request.job,
    bestValues: recorded?.bestValues,
  });
  return new Decision(table, applied, ranking, request, nowMs);
}

/** Decides as a spawn would. If no node is known to be usable, as without Nomad, all nodes are candidates. */
export function decideAmongAvailable(input: DecideInput, known: readonly NodeAvailability[]): Promise<Decision> {
  const usable = known.filter(({ problem }) => problem === undefined);
  if (usable.length === 0) return decide(input);
  const loads = new Map(usable.map(({ node, load }) => [node, load]));
  const federated = input.acceptsFederated ? input.nodes.filter(({ trust }) => trust === "federated") : [];
  const among = new Set([...loads.keys(), ...federated.map(({ name }) => name)]);
  const leftOut = known.flatMap(({ node, problem: reason }) =>
    reason === undefined || among.has(node) ? [] : [{ node, reason }],
  );
  return decide({ ...input, request: { ...input.request, leftOut }, loads, among });
}
