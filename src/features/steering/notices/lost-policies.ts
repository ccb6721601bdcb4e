/**
 * Finds the policies that Consul has lost, as in a restore, and whose last ranks still steer a job. Nobody has decided to
 * remove such a policy, so its ranks stay.
 */
import { NomadError } from "../../../agents/nomad/api.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import type { Clock } from "../../../runtime/clock.js";
import { matchesPattern } from "../ranks/policies/ranked-names.js";
import type { PolicyInventory } from "../ranks/rank-keeper.js";
import { RANK_KEY_PREFIX, rankAttribute } from "../ranks/rank.js";
import { LOST_POLICY_SENTENCE, MAX_ENTRIES, seenNow, type StoredNotices } from "./stored-notices.js";

const WAIT_MS = 60_000;
/** A search reads every job, and ranks that no job uses can stay for ever. */
const SEARCH_INTERVAL_MS = { used: 180_000, unused: 900_000 };
const META_ATTRIBUTE = /\$\{meta\.[\w.-]+\}/g;

type Entries = StoredNotices["frozenRanks"];

export interface LostPoliciesDeps {
  /** The names and patterns in --nomad-policies. */
  names: readonly string[];
  inventory: () => PolicyInventory | undefined;
  userJobs: Pick<NomadUserJobs, "jobsNaming">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export class LostPolicies {
  /** The attributes that jobs named in the last search, or undefined if it failed. */
  #attributes: ReadonlySet<string> | undefined;
  #searchedAtMs = -Infinity;

  constructor(private readonly deps: LostPoliciesDeps) {}

  /** Returns the entries of the lost policies. One ends when its policy is back, or when no job names it. */
  async review(frozen: Entries, signal: AbortSignal): Promise<Entries> {
    const { names, clock } = this.deps;
    const before = new Map(frozen.filter(({ isLost }) => isLost).map((one) => [one.policy, one]));
    const inventory = this.deps.inventory();
    if (inventory === undefined) return [...before.values()];
    // A client without a sidecar of this datacenter can have the ranks of another leader.
    const ranked = inventory.readyClients.flatMap(({ node, ranks }) => (node === undefined ? [] : [...ranks.keys()]));
    const lost = [...new Set([...before.keys(), ...ranked])].filter(
      (policy) =>
        !inventory.known.includes(policy) && names.some((entry) => entry === policy || matchesPattern(entry, policy)),
    );
    if (lost.length === 0) return [];
    const mayBeUsed = (policy: string) => this.#attributes?.has(rankAttribute(policy)) ?? true;
    const intervalMs = SEARCH_INTERVAL_MS[lost.some(mayBeUsed) ? "used" : "unused"];
    if (clock.monoMs() - this.#searchedAtMs >= intervalMs) await this.#search(signal);
    if (this.#attributes === undefined) return lost.flatMap((policy) => before.get(policy) ?? []);
    return lost
      .filter(mayBeUsed)
      .slice(0, MAX_ENTRIES)
      .map((policy) => ({
        policy,
        reason: LOST_POLICY_SENTENCE,
        isLost: true,
        ...seenNow(before.get(policy), WAIT_MS, clock.nowMs()),
      }));
  }

  async #search(signal: AbortSignal): Promise<void> {
    const { userJobs, clock } = this.deps;
    const attributes = new Set<string>();
    try {
      await userJobs.jobsNaming(RANK_KEY_PREFIX, { signal }, (_, job) => {
        for (const [attribute] of JSON.stringify(job).matchAll(META_ATTRIBUTE)) attributes.add(attribute);
      });
      this.#attributes = attributes;
    } catch (error) {
      if (!(error instanceof NomadError)) throw error;
      this.#attributes = undefined;
    }
    this.#searchedAtMs = clock.monoMs();
  }
}
