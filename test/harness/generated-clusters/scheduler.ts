/**
 * Models where Nomad's service scheduler puts an allocation, on equal nodes with one resource (scheduler/rank.go, select.go,
 * spread.go and stack.go). bench/scheduler-model.ts compares it with a real server.
 */
import { type Affinity, rankBlocksJson, type Spread } from "../../../src/features/steering/ranks/blocks.js";
import { rankAttribute } from "../../../src/features/steering/ranks/rank.js";
import { type Random, shuffled } from "../seeded-random.js";

export const NODE_CAPACITY = 100;
const SAMPLE_WITH_AFFINITIES = 100;
/** Nomad's sample passes over this many nodes without a positive score. */
const MAX_SKIPPED = 3;
const PLAIN_BLOCKS = rankBlocksJson("any");
const SPREAD_BLOCKS = rankBlocksJson("any", { spread: true });
const RANK_ATTRIBUTE = rankAttribute("any");
/** Nomad counts all values that a spread does not list under this one. */
const OTHER_VALUES = "*";

export interface SchedulerConfig {
  algorithm: "binpack" | "spread";
  /** From 1.10.2 on, the mean of a node's scores includes an affinity of 0. */
  countsZeroAffinity: boolean;
}

export interface Job {
  id: string;
  count: number;
  /** An allocation takes this much of NODE_CAPACITY. */
  size: number;
  /** The job has the blocks of `policy render`. */
  isRanked: boolean;
  /** True if the blocks are those of `--spread`. */
  hasSpread?: boolean | undefined;
  /** False if the user has left the guard out of the blocks without the spread. */
  hasGuard?: boolean | undefined;
  /** What an even spread of the job's own is over. */
  ownSpread?: "zone" | "client" | undefined;
  /** With "*", the job may use all datacenters. */
  datacenter: string;
  /** The job's constraint or pool allows only the clients with these indices. */
  nodes?: ReadonlySet<number>;
  /** The job's blocks name the policy with this selector. */
  among?: string;
  /** The allocation is rescheduled, and its predecessors have failed on these clients. */
  failedOn?: readonly number[];
}

export interface Client {
  datacenter: string;
  isDown: boolean;
  rank: number | undefined;
  side?: string | undefined;
  zone?: string | undefined;
  /** The client's rank by the policy with each selector. */
  ranksAmong?: ReadonlyMap<string, number | undefined>;
}

/** Each allocation has the index of its client, or undefined if it is not placed. */
type Allocations = readonly (number | undefined)[];
/** Picks one of the clients that have room. They come in random order. */
export type Choice = (job: Job, feasible: readonly number[]) => number | undefined;

export class Scheduler {
  readonly #used: number[];
  readonly #allocations = new Map<string, (number | undefined)[]>();
  /** Present during an evaluation. A spread's target of 0 % gets the lowest boost that any target has had in it so far. */
  #evaluation: { lowestBoost: number } | undefined;

  constructor(
    private readonly config: SchedulerConfig,
    public clients: readonly Client[],
    private readonly random: Random,
  ) {
    this.#used = clients.map(() => 0);
  }

  nodesOf({ id, count }: Job): Allocations {
    return this.#allocations.get(id) ?? Array.from<undefined>({ length: count });
  }

  countOn(client: number, job: Job): number {
    return this.#allocations.get(job.id)?.reduce<number>((sum, one) => sum + Number(one === client), 0) ?? 0;
  }

  usedOn(client: number): number {
    return this.#used[client] as number;
  }

  assign(job: Job, allocation: number, client: number | undefined): void {
    const allocations = this.nodesOf(job);
    const before = allocations[allocation];
    if (before !== undefined) this.#used[before] = this.usedOn(before) - job.size;
    if (client !== undefined) this.#used[client] = this.usedOn(client) + job.size;
    this.#allocations.set(job.id, allocations.with(allocation, client));
  }

  /** Stops the allocation if it runs, and places it anew. */
  replace(job: Job, allocation: number, choose?: Choice): void {
    this.#evaluate(job, [allocation], choose);
  }

  deploy(job: Job, choose?: Choice): void {
    this.#evaluate(job, [...Array(job.count).keys()], choose);
  }

  #evaluate(job: Job, allocations: readonly number[], choose: Choice = this.#bestOfSample): void {
    this.#evaluation = { lowestBoost: -1 };
    for (const allocation of allocations) {
      this.assign(job, allocation, undefined);
      this.assign(job, allocation, choose(job, shuffled(this.feasible(job), this.random)));
    }
    this.#evaluation = undefined;
  }

  feasible(job: Job): number[] {
    const found: number[] = [];
    this.clients.forEach((client, i) => {
      if (isAllowed(client, i, job) && this.usedOn(i) + job.size <= NODE_CAPACITY) found.push(i);
    });
    return found;
  }

  /** Returns the mean of the fit, the penalty for the job's other allocations, the affinities and the spreads. */
  score(job: Job, client: number): number {
    const emptiness = (10 ** (1 - (this.usedOn(client) + job.size) / NODE_CAPACITY) - 1) / 9;
    const parts = [this.config.algorithm === "spread" ? emptiness : 1 - emptiness];
    const collisions = this.countOn(client, job);
    if (collisions > 0) parts.push(-(collisions + 1) / job.count);
    if (job.failedOn?.includes(client)) parts.push(-1);
    const { affinities, spreads } = blocksOf(job);
    if (job.isRanked) {
      const affinity = affinityScore(affinities, this.#rankOf(job, client));
      if (affinity !== 0 || this.config.countsZeroAffinity) parts.push(affinity);
    }
    const boost = sumOf(spreads, (spread) => this.#targetBoost(job, client, spread)) + this.#evenBoost(job, client);
    if (boost !== 0) parts.push(boost);
    return parts.reduce((sum, part) => sum + part) / parts.length;
  }

  #rankOf({ among }: Job, client: number): number | undefined {
    const { rank, ranksAmong } = this.clients[client] as Client;
    return among === undefined ? rank : ranksAmong?.get(among);
  }

  /** Returns how far the client's target is from its share, with one more allocation. The result has no lower limit. */
  #targetBoost(job: Job, client: number, { Attribute, Weight, SpreadTarget }: Spread): number {
    const targetOf = (one: number | undefined) => {
      if (one === undefined) return undefined;
      const value = Attribute === RANK_ATTRIBUTE ? this.#rankOf(job, one)?.toString() : this.clients[one]?.side;
      return value === undefined || SpreadTarget.some(({ Value }) => Value === value) ? value : OTHER_VALUES;
    };
    const target = targetOf(client);
    if (target === undefined) return -1;
    const percent =
      SpreadTarget.find(({ Value }) => Value === target)?.Percent ?? 100 - sumOf(SpreadTarget, (one) => one.Percent);
    if (percent === 0) return this.#evaluation?.lowestBoost ?? -1;
    const desired = (percent / 100) * job.count;
    const used = this.nodesOf(job).filter((one) => targetOf(one) === target).length + 1;
    const boost = (((desired - used) / desired) * Weight) / sumOf(blocksOf(job).spreads, (one) => one.Weight);
    if (this.#evaluation) this.#evaluation.lowestBoost = Math.min(this.#evaluation.lowestBoost, boost);
    return boost;
  }

  /** An even spread ignores its weight, and has no limit of 1. */
  #evenBoost(job: Job, client: number): number {
    if (job.ownSpread === undefined) return 0;
    const valueOf = (one: number) => (job.ownSpread === "zone" ? this.clients[one]?.zone : one);
    const used = this.nodesOf(job).flatMap((one) => (one === undefined ? [] : valueOf(one)));
    if (used.length === 0) return 0;
    const countOf = (value: (typeof used)[number]) => used.filter((one) => one === value).length;
    const [own, min, max] = [countOf(valueOf(client)), Math.min(...used.map(countOf)), Math.max(...used.map(countOf))];
    if (own !== min) return (min - own) / min;
    return min === max ? -1 : (max - min) / min;
  }

  readonly #bestOfSample: Choice = (job, feasible) => {
    const allowed = this.clients.filter((client, i) => isAllowed(client, i, job)).length;
    const limit = job.isRanked || job.ownSpread ? SAMPLE_WITH_AFFINITIES : Math.max(2, Math.ceil(Math.log2(allowed)));
    const sample: { client: number; score: number }[] = [];
    const skipped: typeof sample = [];
    for (const client of feasible) {
      if (sample.length === limit) break;
      const score = this.score(job, client);
      (score <= 0 && skipped.length < MAX_SKIPPED ? skipped : sample).push({ client, score });
    }
    const scored = [...sample, ...skipped].slice(0, limit);
    return scored.length === 0 ? undefined : scored.reduce((best, one) => (one.score > best.score ? one : best)).client;
  };
}

function blocksOf({ isRanked, hasSpread, hasGuard }: Job): { affinities: Affinity[]; spreads: Spread[] } {
  if (isRanked && hasSpread) return SPREAD_BLOCKS;
  return isRanked && hasGuard ? PLAIN_BLOCKS : { affinities: PLAIN_BLOCKS.affinities, spreads: [] };
}

/** A client without a rank matches only `!=`. */
function affinityScore(affinities: readonly Affinity[], rank = 0): number {
  const matches = ({ Operand, RTarget }: Affinity) =>
    Operand === ">" ? rank > Number(RTarget) : rank !== Number(RTarget);
  return sumOf(affinities, (one) => (matches(one) ? one.Weight : 0)) / sumOf(affinities, (one) => Math.abs(one.Weight));
}

function sumOf<T>(items: readonly T[], valueOf: (item: T) => number): number {
  return items.reduce((sum, item) => sum + valueOf(item), 0);
}

function isAllowed({ datacenter, isDown }: Client, index: number, job: Job): boolean {
  return !isDown && job.nodes?.has(index) !== false && (job.datacenter === "*" || job.datacenter === datacenter);
}
