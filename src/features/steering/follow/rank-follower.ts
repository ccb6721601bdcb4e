/**
 * Finds the next allocation to move to a node with a better rank, among the jobs that ask for it. It only reads from
 * Nomad. eligibility-keeper.ts records the move in the ledger and stops the allocation, and Nomad places the new one.
 */
import type { Logger } from "pino";
import type { JobName, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import { formatUtcTime } from "../../../beacon/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { MoveStep } from "../moves/allocation-moves.js";
import { reasonToStay } from "../moves/allocation-rules.js";
import { JOB_RECHECK_INTERVAL_MS, jobKey, JobTurns, retainJobs } from "../moves/job-turns.js";
import type { AllocationMove, FollowAttempt, Following } from "../ledger.js";
import type { RankedClient } from "../ranks/rank.js";
import { type FollowedJob, newAttempt, reasonNotToRepeat, reviewAttempt } from "./attempts.js";
import { ClientProperties } from "./client-properties.js";
import { betterClients, followingCopies, type RankedCopy, targetsOf } from "./follow-rules.js";
import { createRuleCheck, ownRulesOf } from "./own-rules.js";

export interface RankFollowerDeps {
  nomad: Pick<NomadEligibility, "followingJobs" | "job" | "allocations" | "client" | "planCopyOn">;
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  isRankedByDatacenter: (policy: string) => boolean;
  /** An allocation moves after a better node has existed for this long. */
  followAfterMs: number;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "warn">;
}

/** Describes an allocation for which a better node exists. */
interface Waiting {
  sinceMonoMs: number;
  /** This is the same moment in Unix time, and is only shown. */
  sinceMs: number;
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
interface JobCheck extends FollowedJob {
  attempts: readonly FollowAttempt[];
  /** Copies of one group with the same targets share a plan. */
  plans: Map<string, readonly string[]>;
}

/** With the minute for which a changed rank is held, a bad node is left about as soon as by --nomad-eligibility. */
const MAX_WAIT_ON_BAD_NODE_MS = 60_000;
/** These limits keep the ledger far below the size limit of a KV value. */
const MAX_ATTEMPTS = 500;
const MAX_STAYS = 200;
const WAITING_REASON = "It waits for its turn, because one allocation moves at a time.";

export class RankFollower {
  readonly #turns: JobTurns;
  readonly #properties: ClientProperties;
  /** The inner maps are keyed by allocation ID. */
  readonly #waitingByJob = new Map<string, Map<string, Waiting>>();
  #listed: { jobs: readonly JobName[]; atMonoMs: number } | undefined;

  constructor(private readonly deps: RankFollowerDeps) {
    this.#properties = new ClientProperties(deps);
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
    const { clock, isRankedByDatacenter } = this.deps;
    const check = await this.#readJob(name, search);
    const usable = search.clients.filter(({ id }) => !search.avoided.has(id));
    const before = this.#waitingByJob.get(jobKey(name));
    const worse = check.copies.flatMap((copy) => {
      const better = betterClients(copy, check.job, usable, isRankedByDatacenter(copy.policy));
      const waiting = before?.get(copy.allocation.id) ?? {
        sinceMonoMs: clock.monoMs(),
        sinceMs: check.nowMs,
        reason: WAITING_REASON,
      };
      return better.length === 0 ? [] : [{ copy, better, waiting }];
    });
    this.#waitingByJob.set(jobKey(name), new Map(worse.map(({ copy, waiting }) => [copy.allocation.id, waiting])));
    for (const { copy, better, waiting } of worse) {
      const targets = await this.#targetsNow(copy, better, waiting, check, search);
      waiting.reason = typeof targets === "string" ? targets : "It is being moved.";
      if (typeof targets !== "string") return this.#beginMove(copy, targets, check, search);
    }
    return undefined;
  }

  /** Reads the job, and updates its attempts in the search. */
  async #readJob(name: JobName, search: Search): Promise<JobCheck> {
    const { nomad, clock } = this.deps;
    const { clients, avoided, signal } = search;
    const live = (await nomad.allocations(name, { signal })).filter(({ isLive }) => isLive);
    const job = await nomad.job(name, { signal });
    const followed = { job, live, copies: followingCopies(job, live, clients, avoided), clients, nowMs: clock.nowMs() };
    const isOwn = (attempt: FollowAttempt) => jobKey(attempt) === jobKey(name);
    search.attempts = search.attempts.flatMap((one) => (isOwn(one) ? (reviewAttempt(one, followed) ?? []) : one));
    return { ...followed, attempts: search.attempts.filter(isOwn), plans: new Map() };
  }

  /** Returns the IDs of the clients for which the copy is stopped now, or why it stays. */
  async #targetsNow(
    copy: RankedCopy,
    better: readonly RankedClient[],
    { sinceMonoMs, sinceMs }: Waiting,
    check: JobCheck,
    { avoided, signal }: Search,
  ): Promise<string[] | string> {
    const { nomad, followAfterMs, clock } = this.deps;
    const { job, live, attempts, plans, nowMs } = check;
    const { allocation } = copy;
    const targets = await this.#allowedTargets(copy, better, check, signal);
    if (typeof targets === "string") return targets;
    const waitMs = copy.isOnFaultyNode ? Math.min(followAfterMs, MAX_WAIT_ON_BAD_NODE_MS) : followAfterMs;
    // Ranks gather copies on few nodes. Two of three on one node could never leave it if they did not count each other.
    const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
    const reason =
      reasonToStay(allocation, live, job, otherAvoided) ?? reasonNotToRepeat(copy, attempts, waitMs, nowMs);
    if (reason !== undefined) return reason;
    if (clock.monoMs() - sinceMonoMs < waitMs)
      return `It can move after ${formatUtcTime(sinceMs + waitMs, nowMs)} UTC, if its node stays worse.`;
    const key = JSON.stringify([allocation.group, targets]);
    const obstacles = plans.get(key) ?? (await nomad.planCopyOn(job, allocation.group, targets, { signal }));
    plans.set(key, obstacles);
    return obstacles.length === 0 ? targets : `No better node has room for it: ${obstacles.join(", ")}.`;
  }

  /** Works like targetsOf(), and also applies the job's own blocks. */
  async #allowedTargets(
    copy: RankedCopy,
    better: readonly RankedClient[],
    { live, copies }: JobCheck,
    signal: AbortSignal,
  ): Promise<string[] | string> {
    const targets = targetsOf(copy, better, copies);
    if (typeof targets === "string" || ownRulesOf(copy.group).length === 0) return targets;
    const propertyOf = await this.#properties.read([...targets, ...live.map(({ clientId }) => clientId)], signal);
    const rules = targets.map(createRuleCheck(copy, { live, propertyOf }));
    const allowed = targets.filter((_, i) => rules[i] === undefined);
    return allowed.length > 0 ? allowed : `A move would go against the job's ${[...new Set(rules)].join(" or ")}.`;
  }

  #beginMove(copy: RankedCopy, [target = ""]: readonly string[], check: JobCheck, search: Search): AllocationMove {
    const { allocation, client, policy, rank } = copy;
    const last = check.attempts.find(({ allocationName }) => allocationName === allocation.name);
    search.attempts = [...search.attempts.filter((one) => one !== last), newAttempt(copy, target, check, last)];
    return {
      node: client.node ?? client.id,
      namespace: check.job.namespace,
      jobId: check.job.jobId,
      group: allocation.group,
      allocationId: allocation.id,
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
