/**
 * Finds the next allocation to move to a node with a better rank, among the jobs that ask for it. It only reads from
 * Nomad. eligibility-keeper.ts records the move in the ledger and stops the allocation, and Nomad places the new one.
 */
import type { Logger } from "pino";
import type { GroupAllocation, JobName, MovableJob, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { MoveStep } from "../moves/allocation-moves.js";
import { reasonToStay } from "../moves/allocation-rules.js";
import { JOB_RECHECK_INTERVAL_MS, jobKey, JobTurns, retainJobs } from "../moves/job-turns.js";
import type { AllocationMove, FollowAttempt, Following } from "../ledger.js";
import { RANK, type RankedClient } from "../ranks/rank.js";
import {
  betterClients,
  followingCopies,
  isResolved,
  type RankedCopy,
  reasonNotToRepeat,
  targetsOf,
} from "./follow-rules.js";

export interface RankFollowerDeps {
  nomad: Pick<NomadEligibility, "followingJobs" | "job" | "allocations" | "planCopyOn">;
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  /** An allocation moves after a better node has existed for this long. */
  followAfterMs: number;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "warn">;
}

/** Describes an allocation for which a better node exists. */
interface Waiting {
  sinceMonoMs: number;
  /** This sentence says why the allocation has not moved. */
  reason: string;
}

/** Holds what one search knows about the cluster. The search updates `attempts`. */
interface Search {
  clients: readonly RankedClient[];
  avoided: ReadonlySet<string>;
  attempts: readonly FollowAttempt[];
  signal: AbortSignal;
}

/** Holds what one check has read about a job. */
interface JobCheck {
  job: MovableJob;
  allocations: readonly GroupAllocation[];
  copies: readonly RankedCopy[];
  attempts: readonly FollowAttempt[];
  /** Copies of one group with the same targets share a plan. */
  plans: Map<string, readonly string[]>;
}

/** With the minute for which a changed rank is held, a bad node is left about as soon as by --nomad-eligibility. */
const MAX_WAIT_ON_BAD_NODE_MS = 60_000;
/** These limits keep the ledger far below the size limit of a KV value. */
const MAX_ATTEMPTS = 500;
const MAX_STAYS = 200;
const WAITING_REASON = "It moves once its node has been worse for the time of --nomad-follow-after.";

export class RankFollower {
  readonly #turns: JobTurns;
  /** The inner maps are keyed by allocation ID. */
  readonly #waitingByJob = new Map<string, Map<string, Waiting>>();
  #listed: { jobs: readonly JobName[]; atMonoMs: number } | undefined;

  constructor(private readonly deps: RankFollowerDeps) {
    this.#turns = new JobTurns({ clock: deps.clock, onRefusal: (name, error) => this.#noteFailure(name, error) });
  }

  /** Restarts all waits, because the time in which the ranks were not observed must not count. */
  forget(): void {
    this.#waitingByJob.clear();
  }

  /** Skips the job for `forMs`, because one of its allocations could not be stopped. */
  postpone(name: JobName, forMs: number, error: unknown): void {
    this.#turns.postpone(name, forMs);
    this.#noteFailure(name, error);
  }

  /**
   * Picks the next allocation to move. `stored` comes from the ledger. The `avoided` clients are bad or unresponsive.
   * Rejects with NomadError.
   */
  async findNextMove(
    stored: Following | undefined,
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<MoveStep> {
    const clients = this.deps.ranks();
    if (clients === undefined) {
      this.forget();
      return {};
    }
    const jobs = await this.#jobs(signal);
    retainJobs(this.#waitingByJob, jobs);
    const keys = new Set(jobs.map(jobKey));
    const attempts = (stored?.attempts ?? []).filter((attempt) => keys.has(jobKey(attempt)));
    const search: Search = { clients, avoided, attempts, signal };
    const move = await this.#turns.find(jobs, (name) => this.#nextMoveInJob(name, search));
    const stays = [...this.#waitingByJob.values()].flatMap((waiting) =>
      [...waiting].map(([allocationId, { reason }]) => ({ allocationId, reason })),
    );
    const following = { attempts: search.attempts.slice(-MAX_ATTEMPTS), stays: stays.slice(0, MAX_STAYS) };
    if (move !== undefined) return { move, following, shouldStop: true };
    return stored === undefined && stays.length === 0 ? {} : { following };
  }

  async #jobs(signal: AbortSignal): Promise<readonly JobName[]> {
    const { nomad, clock } = this.deps;
    if (this.#listed === undefined || clock.monoMs() - this.#listed.atMonoMs >= JOB_RECHECK_INTERVAL_MS)
      this.#listed = { jobs: await nomad.followingJobs({ signal }), atMonoMs: clock.monoMs() };
    return this.#listed.jobs;
  }

  async #nextMoveInJob(name: JobName, search: Search): Promise<AllocationMove | undefined> {
    const { clock, followAfterMs } = this.deps;
    const check = await this.#readJob(name, search);
    const usable = search.clients.filter(({ id }) => !search.avoided.has(id));
    const before = this.#waitingByJob.get(jobKey(name));
    const worse = check.copies.flatMap((copy) => {
      const better = betterClients(copy.client, copy.policy, usable);
      const waiting = before?.get(copy.allocation.id) ?? { sinceMonoMs: clock.monoMs(), reason: WAITING_REASON };
      return better.length === 0 ? [] : [{ copy, better, waiting }];
    });
    this.#waitingByJob.set(jobKey(name), new Map(worse.map(({ copy, waiting }) => [copy.allocation.id, waiting])));
    for (const { copy, better, waiting } of worse) {
      const isOnBadNode = copy.rank >= RANK.poor && search.avoided.has(copy.client.id);
      const waitMs = isOnBadNode ? Math.min(followAfterMs, MAX_WAIT_ON_BAD_NODE_MS) : followAfterMs;
      const isDue = clock.monoMs() - waiting.sinceMonoMs >= waitMs;
      const reason = await this.#reasonToStay(copy, better, isDue, check, search);
      waiting.reason = reason ?? "It is being moved.";
      if (reason === undefined) return this.#beginMove(copy, check.job, search);
    }
    return undefined;
  }

  /** Reads the job, and drops its resolved attempts from the search. */
  async #readJob(name: JobName, search: Search): Promise<JobCheck> {
    const { nomad } = this.deps;
    const { clients, signal } = search;
    const allocations = await nomad.allocations(name, { signal });
    const job = await nomad.job(name, { signal });
    const copies = followingCopies(job, allocations, clients);
    const isOwn = (attempt: FollowAttempt) => jobKey(attempt) === jobKey(name);
    search.attempts = search.attempts.filter((attempt) => !isOwn(attempt) || !isResolved(attempt, job, copies));
    return { job, allocations, copies, attempts: search.attempts.filter(isOwn), plans: new Map() };
  }

  async #reasonToStay(
    copy: RankedCopy,
    better: readonly RankedClient[],
    isDue: boolean,
    { job, allocations, copies, attempts, plans }: JobCheck,
    { avoided, signal }: Search,
  ): Promise<string | undefined> {
    const { allocation } = copy;
    const targets = targetsOf(copy, better, copies);
    if (typeof targets === "string") return targets;
    // Ranks gather copies on few nodes. Two of three on one node could never leave it if they did not count each other.
    const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
    const reason = reasonToStay(allocation, allocations, job, otherAvoided) ?? reasonNotToRepeat(copy, attempts);
    if (reason !== undefined) return reason;
    if (!isDue) return WAITING_REASON;
    const key = JSON.stringify([allocation.group, targets]);
    const obstacles = plans.get(key) ?? (await this.deps.nomad.planCopyOn(job, allocation.group, targets, { signal }));
    plans.set(key, obstacles);
    return obstacles.length === 0 ? undefined : `No better node has room for it: ${obstacles.join(", ")}.`;
  }

  #beginMove({ allocation, client, policy, rank }: RankedCopy, job: MovableJob, search: Search): AllocationMove {
    const moved = { namespace: job.namespace, jobId: job.jobId, group: allocation.group, allocationId: allocation.id };
    search.attempts = [
      ...search.attempts,
      { ...moved, jobVersion: job.version, allocationName: allocation.name, rank },
    ];
    return {
      node: client.node ?? client.id,
      ...moved,
      atMs: this.deps.clock.nowMs(),
      isStopped: false,
      rankReason: `Its node had rank ${rank} by policy ${policy}.`,
    };
  }

  /** Gives the error as the reason for the job's waiting allocations, and logs it if it is new. */
  #noteFailure(name: JobName, error: unknown): void {
    const reason = `The leader cannot move it: ${errorMessage(error)}`;
    const waiting = [...(this.#waitingByJob.get(jobKey(name))?.values() ?? [])];
    if (waiting.length > 0 && waiting.every((one) => one.reason !== reason))
      this.deps.logger.warn(
        { namespace: name.namespace, job: name.jobId, err: error },
        "a job cannot follow its ranks",
      );
    for (const one of waiting) one.reason = reason;
  }
}
