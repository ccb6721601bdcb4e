/**
 * Defines the ranks and sides that the placement leader writes into the metadata of Nomad's clients, and their keys.
 * Users' job files contain them, so they cannot change. A rank compares a client with those of its node pool, unless the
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

/**
 * A client is far if it is known to be outside the zone of the policy's target. Only a client with a good rank has a side,
 * because a spread attracts work to every client that has one.
 */
export type Side = (typeof SIDES)[number];
export const SIDES = ["near", "far"] as const;

export interface RankedClient {
  /** The Nomad client's ID. */
  id: string;
  /** The name of the client's Consul node. It is undefined if the client reports none. */
  node: string | undefined;
  /** The client's name in Nomad. */
  name?: string | undefined;
  pool: string;
  datacenter: string;
  /** The client is ready and eligible, so Nomad can place work on it. */
  isSchedulable: boolean;
  isDraining?: boolean;
  /** The ID of the client's last drain. */
  lastDrain?: string;
  /** Keyed by the policy's name. */
  ranks: ReadonlyMap<string, Rank>;
  /** The sides that Nomad shows, by policy. */
  sides?: ReadonlyMap<string, Side>;
  /** Present while Nomad shows that the ranks are borrowed. */
  loanEndsAtMs?: number | undefined;
  /**
   * The policies by which the client has borrowed a good rank. Set only in the view for moves, whose `ranks` has 5 for
   * them.
   */
  borrowedPolicies?: readonly string[];
  /** The `sides` that the last round confirmed from the client's own measurements. Set only in the view for moves. */
  confirmedSides?: ReadonlyMap<string, Side>;
  /**
   * Present while a stuck job keeps a change of this client waiting, with the ranks that Nomad still shows. Set only in
   * the view for moves, whose `ranks` and `confirmedSides` then have the true values.
   */
  held?: { ranks: ReadonlyMap<string, Rank> };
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
export const SIDE_KEY_PREFIX = "unique.ibrl.side.";

export function rankKey(policy: string): string {
  return RANK_KEY_PREFIX + escapeForKey(policy);
}

export function sideKey(policy: string): string {
  return SIDE_KEY_PREFIX + escapeForKey(policy);
}

/** Nomad takes only dotted identifiers as keys, so an underscore escapes a dot, a leading digit and itself. */
function escapeForKey(policy: string): string {
  return policy.replace(/^\d|[._]/g, (character) => `_${character === "." ? "-" : character}`);
}

/** Returns the rank as an affinity or a constraint names it. */
export function rankAttribute(policy: string): string {
  return `\${meta.${rankKey(policy)}}`;
}

/** Returns the side as a spread names it. */
export function sideAttribute(policy: string): string {
  return `\${meta.${sideKey(policy)}}`;
}

/** Returns the policy whose rank an affinity or a constraint names, or undefined for any other attribute. */
export function policyOfAttribute(attribute: string): string | undefined {
  return policyOfKey(/^\$\{meta\.(.+)\}$/.exec(attribute)?.[1] ?? "", RANK_KEY_PREFIX);
}

/** Returns true for the rank or the side by any policy. */
export function isRankOrSide(attribute: string): boolean {
  return [RANK_KEY_PREFIX, SIDE_KEY_PREFIX].some((prefix) => attribute.startsWith(`\${meta.${prefix}`));
}

function policyOfKey(key: string, prefix: string): string | undefined {
  if (!key.startsWith(prefix)) return undefined;
  return key.slice(prefix.length).replace(/_(.)/g, (_, escaped: string) => (escaped === "-" ? "." : escaped));
}

/** Reads a client's ranks from its metadata, by policy. A value that is not a rank is left out. */
export function ranksInMeta(meta: ReadonlyMap<string, string>): Map<string, Rank> {
  return valuesByPolicy(meta, RANK_KEY_PREFIX, Object.values(RANK));
}

export function sidesInMeta(meta: ReadonlyMap<string, string>): Map<string, Side> {
  return valuesByPolicy(meta, SIDE_KEY_PREFIX, SIDES);
}

function valuesByPolicy<T extends Rank | Side>(meta: ReadonlyMap<string, string>, prefix: string, valid: readonly T[]) {
  const values = new Map<string, T>();
  for (const [key, text] of meta) {
    const policy = policyOfKey(key, prefix);
    const value = valid.find((one) => String(one) === text);
    if (policy !== undefined && value !== undefined) values.set(policy, value);
  }
  return values;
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
