/**
 * Decides which nodes can run a workload, in which order, and why. They must satisfy the cluster's policy and the
 * request's. The request's policy gives the score; without one, the cluster's does. Pure: it reads nothing and places
 * nothing.
 *
 *   const decision = await decide({ nodes, policies: { cluster, spawn }, nowMs, request: { job: "web" } });
 *   const [first] = requireMatch(decision).best(1);
 */
import type { NodeView } from "../beacon/trust/node-view.js";
import { worseOf } from "./evaluate/apply-rules.js";
import type { Candidate } from "./evaluate/candidate.js";
import { CandidateTable } from "./evaluate/candidate-table.js";
import { candidatesOf, isUnrated, type Surroundings } from "./evaluate/candidates.js";
import {
  type Evaluation,
  type Evaluator,
  type Limits,
  type Reasons,
  ROLES,
  STATUS,
  type Status,
  STATUS_NAMES,
} from "./evaluate/evaluator.js";
import { policyInputsOf } from "./evaluate/policy-inputs.js";
import type { Range, TrafficPart } from "./file/policy.js";
import { Ranking } from "./evaluate/ranking.js";
import { warnedHosts } from "./warned.js";

export type Role = (typeof ROLES)[number];
/** What depends on all candidates. A record that has only some of them gives it to the replay. */
export interface OverAll {
  /** Of each policy's terms. */
  scales: Partial<Record<Role, ReadonlyMap<string, Range> | undefined>>;
  /** Ranking.bestValues. */
  bestValues: readonly number[];
}
/** At least one. If there are both, both apply. */
export type Policies = Partial<Record<Role, Evaluator | undefined>>;

export interface PlacementRequest {
  /** The workload's Nomad job ID. anti_affinity and spread count its copies if they name no jobs. */
  job?: string | undefined;
  /**
   * `rank` after a failure: the policies order the nodes, and exclude only those that cannot be used at all. Default:
   * `hard`.
   */
  limits?: Limits | undefined;
  /** Where its traffic went until now, if that was counted. It comes before what the policies say. */
  traffic?: readonly TrafficPart[] | undefined;
  /** Why it has to leave its node. The record contains it, but it does not affect the decision. */
  move?: MoveReason | undefined;
  /** The nodes that could not run it at all, for the record. */
  leftOut?: readonly LeftOut[] | undefined;
}

export interface LeftOut {
  node: string;
  reason: string;
}

export interface MoveReason {
  from: string;
  /** One of MOVE_CAUSES (runtime/metrics.ts), or of a later version's. */
  cause: string;
  /** Rules that the node broke, one text for each. */
  broken: readonly string[];
  /** For how long; absent if no rule was broken. */
  brokenForMs?: number;
}

export interface DecideInput extends Surroundings {
  nodes: readonly NodeView[];
  policies: Policies;
  request?: PlacementRequest;
  /** Names of the candidates. Default: all. Of the other nodes only links and workloads count. */
  among?: ReadonlySet<string>;
  /** False for a node that ranks with the others but is not taken. */
  mayTake?: (node: string) => boolean;
  /** Hosts to leave out if another one can be taken, each with the reason. Default: those that the page warns of. */
  warned?: ReadonlyMap<string, string>;
}

export interface Ranked {
  node: string;
  /** From 1; undefined if it is excluded. */
  place: number | undefined;
  /** The first place of those between which only chance decides. */
  sharedPlace: number | undefined;
  candidate: Candidate;
  status: Status;
  scorePpm: number;
  /** Ranking.comparedPpm. */
  comparedPpm: number;
}

export interface Applied {
  role: Role;
  evaluator: Evaluator;
  evaluation: Evaluation;
}

/** What Ranking.decidedBy says if nothing else can tell. */
const BY_CHANCE: ReadonlySet<string> = new Set(["hash", "name"]);

export class Decision {
  #indexOf: Map<string, number> | undefined;

  constructor(
    readonly table: CandidateTable,
    readonly applied: readonly Applied[],
    readonly ranking: Ranking,
    readonly request: PlacementRequest,
    readonly nowMs: number,
  ) {}

  /** The best nodes that may be chosen, `count` at most. Nodes that violate a permissive policy come last. */
  best(count: number): Ranked[] {
    return this.#placed(this.ranking.best(count));
  }

  /** All candidates, the excluded ones last. */
  all(): Ranked[] {
    return this.#placed([...this.ranking.order()]);
  }

  /** Those that may be chosen. */
  able(): Ranked[] {
    return this.all().filter(({ status }) => status !== "excluded");
  }

  get policyNames(): string[] {
    return this.applied.map(({ evaluator }) => evaluator.identity.name);
  }

  /** In the table; undefined if it was not a candidate. */
  indexOf(node: string): number | undefined {
    this.#indexOf ??= new Map(this.table.candidates.map((candidate, index) => [candidate.node, index]));
    return this.#indexOf.get(node);
  }

  /** Why the node has its place, for each policy. Empty if it was not a candidate. */
  reasonsFor(node: string): { role: Role; reasons: Reasons }[] {
    const index = this.indexOf(node);
    return index === undefined ? [] : this.reasonsAt(index);
  }

  /** From 1; undefined if it was excluded or not a candidate. */
  placeOf(node: string): number | undefined {
    return this.all().find((ranked) => ranked.node === node)?.place;
  }

  reasonsAt(index: number): { role: Role; reasons: Reasons }[] {
    return this.applied.map(({ role, evaluation }) => ({ role, reasons: evaluation.reasonsFor(index) }));
  }

  count(status: Status): number {
    return this.ranking.statuses.reduce((count, code) => count + Number(code === STATUS[status]), 0);
  }

  #placed(indices: readonly number[]): Ranked[] {
    const { ranking, table } = this;
    let shared = 0;
    return indices.map((index, i) => {
      const status = STATUS_NAMES[ranking.statuses[index] as 0 | 1 | 2];
      const before = indices[i - 1];
      if (before === undefined || !BY_CHANCE.has(ranking.decidedBy(before, index))) shared = i + 1;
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

export async function decide(input: DecideInput): Promise<Decision> {
  const { nodes, nowMs, request = {}, mayTake = () => true, warned = warnedHosts(nodes, nowMs) } = input;
  const among = [...(input.among ?? nodes.map(({ name }) => name))];
  const leftOut = among.flatMap((node) => {
    const reason = warned.get(node);
    return reason === undefined ? [] : [{ node, reason }];
  });
  if (leftOut.length > 0) {
    const decision = await decideOver({
      ...input,
      among: new Set(among.filter((node) => !warned.has(node))),
      request: { ...request, leftOut: [...leftOut, ...(request.leftOut ?? [])] },
    });
    if (decision.able().some(({ node }) => mayTake(node))) return decision;
  }
  return decideOver(input);
}

async function decideOver(input: DecideInput): Promise<Decision> {
  const { nodes, policies, nowMs, request = {}, among } = input;
  const asked = ROLES.flatMap((role) => policies[role]?.policy ?? []);
  const declared = policyInputsOf(asked, request.job);
  const needed = request.traffic === undefined ? declared : { ...declared, traffic: request.traffic };
  const all = candidatesOf(nodes, needed, input);
  const inputs = { ...needed, unrated: isUnrated(nodes) || undefined };
  const candidates = among === undefined ? all : all.filter(({ node }) => among.has(node));
  return decideAmong(new CandidateTable(candidates, inputs), policies, request, nowMs);
}

/** For candidates that exist already: in a replay, or if a table is used more than once. */
export async function decideAmong(
  table: CandidateTable,
  policies: Policies,
  request: PlacementRequest,
  nowMs: number,
  overAll?: OverAll,
): Promise<Decision> {
  const applied: Applied[] = [];
  let statuses: Uint8Array = new Uint8Array(table.size);
  const broken = new Uint8Array(table.size);
  for (const role of ROLES) {
    const evaluator = policies[role];
    if (evaluator === undefined) continue;
    const evaluation = await evaluator.evaluate({
      table,
      job: request.job,
      limits: request.limits,
      prior: statuses,
      scales: overAll?.scales[role],
    });
    statuses = worseOf(statuses, evaluation.statuses);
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
    bestValues: overAll?.bestValues,
  });
  return new Decision(table, applied, ranking, request, nowMs);
}
