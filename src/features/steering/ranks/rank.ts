/**
 * Defines the ranks that the placement leader writes into the metadata of Nomad's clients, and their keys. Users' job
 * files contain both, so neither can change. A rank compares a client with those of its node pool, unless the
 * policy's selectors say otherwise.
 */

/** A lower rank is better. Each has one digit, so that it does not matter whether Nomad compares numbers or text. */
export const RANK = {
  best: 1,
  /** The band is nearer to the best score than to the worst, or the best band is too small for a job's allocations. */
  runnerUp: 2,
  /** The best of the remaining bands. */
  next: 3,
  rest: 4,
  /** The node has no running sidecar, lacks a value, does not match the policy's selectors, or fails to start work. */
  noData: 5,
  /** The node has a network fault, or breaks a rule of a permissive policy. */
  poor: 6,
  /** A known value of the node breaks a rule of an enforcing policy. */
  refused: 9,
} as const;
export type Rank = (typeof RANK)[keyof typeof RANK];

export interface RankedClient {
  /** The Nomad client's ID. */
  id: string;
  /** The name of the client's Consul node. It is undefined if the client reports none. */
  node: string | undefined;
  pool: string;
  datacenter: string;
  /** The client is ready and eligible, so Nomad can place work on it. */
  isSchedulable: boolean;
  /** Keyed by the policy's name. */
  ranks: ReadonlyMap<string, Rank>;
  /** Present while Nomad shows that the ranks are borrowed. */
  loanEndsAtMs?: number | undefined;
  /** The policies by which the client has borrowed a good rank. Only moves get these, together with rank 5 in `ranks`. */
  borrowedPolicies?: readonly string[];
}

/** Says which clients the ranks of a policy compare with one another. */
export interface RankScope {
  isByDatacenter: boolean;
  isAcrossPools: boolean;
  /** The clients with these IDs do not match the policy's selectors. */
  outsiders: ReadonlySet<string>;
}

export const WITHIN_EACH_POOL: RankScope = { isByDatacenter: false, isAcrossPools: false, outsiders: new Set() };

/** Nomad leaves keys below `unique.` out of the node class, by which it caches its feasibility checks. */
export const RANK_KEY_PREFIX = "unique.ibrl.rank.";

/** Nomad takes only dotted identifiers as keys, so an underscore escapes a dot, a leading digit and itself. */
export function rankKey(policy: string): string {
  return RANK_KEY_PREFIX + policy.replace(/^\d|[._]/g, (character) => `_${character === "." ? "-" : character}`);
}

/** Returns the rank as an affinity or a constraint names it. */
export function rankAttribute(policy: string): string {
  return `\${meta.${rankKey(policy)}}`;
}

/** Returns the policy whose rank an affinity or a constraint names, or undefined for any other attribute. */
export function policyOfAttribute(attribute: string): string | undefined {
  return policyOfKey(/^\$\{meta\.(.+)\}$/.exec(attribute)?.[1] ?? "");
}

function policyOfKey(key: string): string | undefined {
  if (!key.startsWith(RANK_KEY_PREFIX)) return undefined;
  return key.slice(RANK_KEY_PREFIX.length).replace(/_(.)/g, (_, escaped: string) => (escaped === "-" ? "." : escaped));
}

/** Reads a client's ranks from its metadata, by policy. A value that is not a rank is left out. */
export function ranksInMeta(meta: ReadonlyMap<string, string>): Map<string, Rank> {
  const ranks = new Map<string, Rank>();
  for (const [key, value] of meta) {
    const policy = policyOfKey(key);
    const rank = Object.values(RANK).find((one) => String(one) === value);
    if (policy !== undefined && rank !== undefined) ranks.set(policy, rank);
  }
  return ranks;
}

export function isGood(rank: Rank | undefined): boolean {
  return rank !== undefined && rank <= RANK.rest;
}

/**
 * Returns true if work gains by moving from a node with `rank` to one with `other`. Missing data is never a reason to
 * move, and only a good node is a target.
 */
export function isClearlyWorse(rank: Rank | undefined, other: Rank | undefined): boolean {
  if (rank === undefined || other === undefined || rank === RANK.noData) return false;
  return other <= RANK.rest && other < rank;
}
