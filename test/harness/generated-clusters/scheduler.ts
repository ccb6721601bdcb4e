/**
 * Models where Nomad's service scheduler puts an allocation, on equal nodes with one resource (scheduler/rank.go, select.go,
 * spread.go and stack.go). bench/scheduler-model.ts compares it with a real server.
 */
import { rankAffinities } from "../../../src/features/steering/ranks/blocks.js";
import { type Random, shuffled } from "../seeded-random.js";

export const NODE_CAPACITY = 100;
const SAMPLE_WITH_AFFINITIES = 100;
/** Nomad's sample passes over this many nodes without a positive score. */
const MAX_SKIPPED = 3;
const AFFINITIES = rankAffinities("any");
const TOTAL_WEIGHT = AFFINITIES.reduce((sum, { Weight }) => sum + Math.abs(Weight), 0);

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
  /** The job has the default blocks of `policy render`. */
  isRanked: boolean;
  /** True if the job also has the even spread of `--spread`. */
  hasSpread?: boolean | undefined;
  /** The client of the running allocation that this placement replaces. */
  leaves?: number | undefined;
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
  replace(job: Job, allocation: number, choose: Choice = this.#bestOfSample): void {
    this.assign(job, allocation, undefined);
    this.assign(job, allocation, choose(job, shuffled(this.feasible(job), this.random)));
  }

  deploy(job: Job, choose?: Choice): void {
    for (let allocation = 0; allocation < job.count; allocation++) this.replace(job, allocation, choose);
  }

  feasible(job: Job): number[] {
    const found: number[] = [];
    this.clients.forEach((client, i) => {
      if (isAllowed(client, i, job) && this.usedOn(i) + job.size <= NODE_CAPACITY) found.push(i);
    });
    return found;
  }

  /** Returns the mean of the fit, the penalty for the job's other allocations, the affinities and the spread. */
  score(job: Job, client: number): number {
    const emptiness = (10 ** (1 - (this.usedOn(client) + job.size) / NODE_CAPACITY) - 1) / 9;
    const parts = [this.config.algorithm === "spread" ? emptiness : 1 - emptiness];
    const collisions = this.countOn(client, job);
    if (collisions > 0) parts.push(-(collisions + 1) / job.count);
    if (job.failedOn?.includes(client)) parts.push(-1);
    if (job.isRanked) {
      const { rank: plain, ranksAmong } = this.clients[client] as Client;
      const rank = (job.among === undefined ? plain : ranksAmong?.get(job.among)) ?? 0;
      const weight = AFFINITIES.reduce((sum, { RTarget, Weight }) => (rank > Number(RTarget) ? sum + Weight : sum), 0);
      if (weight !== 0 || this.config.countsZeroAffinity) parts.push(weight / TOTAL_WEIGHT);
    }
    const boost = job.hasSpread ? this.#evenSpreadBoost(job, client) : 0;
    if (boost !== 0) parts.push(boost);
    return parts.reduce((sum, part) => sum + part) / parts.length;
  }

  /** An even spread ignores its weight, and has no limit of 1. */
  #evenSpreadBoost(job: Job, client: number): number {
    const sideOf = (one = -1) => this.clients[one]?.side;
    if (sideOf(client) === undefined) return -1;
    const used = this.nodesOf(job).flatMap((one) => sideOf(one) ?? []);
    // The side of a stopped allocation stays in Nomad's tally, with a count of 0.
    if (used.length === 0) return sideOf(job.leaves) === undefined ? 0 : -1;
    const own = used.filter((side) => side === sideOf(client)).length;
    const other = used.length - own;
    if (own === 0) return 1;
    return other === 0 || other === own ? -1 : (other - own) / Math.min(own, other);
  }

  readonly #bestOfSample: Choice = (job, feasible) => {
    const allowed = this.clients.filter((client, i) => isAllowed(client, i, job)).length;
    const limit = job.isRanked ? SAMPLE_WITH_AFFINITIES : Math.max(2, Math.ceil(Math.log2(allowed)));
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

function isAllowed({ datacenter, isDown }: Client, index: number, job: Job): boolean {
  return !isDown && job.nodes?.has(index) !== false && (job.datacenter === "*" || job.datacenter === datacenter);
}
