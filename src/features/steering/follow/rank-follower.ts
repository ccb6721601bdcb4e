/**
 * Finds the next allocation to move to a node with a better rank, among the jobs that ask for it. It only reads from
 * Nomad. eligibility-keeper.ts records the move in the ledger and stops the allocation, and Nomad places the new one.
 */
import type { Logger } from "pino";
import type { JobName, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { MoveStep } from "../moves/allocation-moves.js";
import { type ProposedStop, reasonToStay } from "../moves/allocation-rules.js";
import { StopGuard } from "../moves/stop-guard.js";
import type { HealthReader } from "../health/health-reader.js";
import { JOB_RECHECK_INTERVAL_MS, jobKey, JobTurns } from "../moves/job-turns.js";
import type { AllocationMove, FollowAttempt, Ledger } from "../ledger.js";
import type { RankedClient, RankScope } from "../ranks/rank.js";
import { type FollowedJob, newAttempt, reasonNotToRepeat, reviewAttempt } from "./attempts.js";
import { ClientCache } from "../client-cache.js";
import {
  betterClients,
  countReachable,
  followingCopies,
  isSingle,
  mayHaveBetterClient,
  minHealthyOthers,
  type RankedCopy,
  targetsOf,
} from "./follow-rules.js";
import { JobClients } from "./job-clients.js";
import { createRuleCheck, ownRulesOf } from "./own-rules.js";
import { Room } from "./room.js";
import {
  type FollowDelays,
  hasTurn,
  reasonToAwaitRanks,
  reasonToAwaitSingle,
  reasonToWait,
  usualWaitMs,
  waitMs,
} from "./timing-rules.js";
import { type Wait, Waits, type WaitsDeps } from "./waits.js";

export interface RankFollowerDeps extends WaitsDeps {
  nomad: Pick<NomadEligibility, "followingJobs" | "job" | "allocations" | "client" | "planCopies">;
  health: HealthReader;
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  scopeOf: (policy: string) => RankScope;
  /** Returns true while the rate limit delays changes of rank. */
  areWritesBehind: () => boolean;
  delays: FollowDelays;
  logger: Pick<Logger, "warn">;
}

/** Holds what one search knows about the cluster. The search updates `attempts`. */
interface Search {
  clients: readonly RankedClient[];
  avoided: ReadonlySet<string>;
  replacing: readonly AllocationMove[];
  attempts: readonly FollowAttempt[];
  signal: AbortSignal;
}

/** Holds what one check has read about a job. */
interface JobCheck extends FollowedJob {
  attempts: readonly FollowAttempt[];
  /** Copies of one group with the same targets share the reason why there is too little room. */
  plans: Map<string, string | undefined>;
}

/** These limits keep the ledger far below the size limit of a KV value. */
const MAX_ATTEMPTS = 500;
const MAX_STAYS = 200;

export class RankFollower {
  readonly #turns: JobTurns;
  readonly #waits: Waits;
  readonly #room: Room;
  readonly #clients: ClientCache;
  readonly #jobClients = new JobClients();
  #listed: { jobs: readonly JobName[]; atMonoMs: number } | undefined;

  constructor(private readonly deps: RankFollowerDeps) {
    this.#turns = new JobTurns({ clock: deps.clock, onRefusal: (name, error) => this.#noteFailure(name, error) });
    this.#waits = new Waits(deps);
    this.#room = new Room(deps);
    this.#clients = new ClientCache(deps);
  }

  /** Pauses all waits until the next search, because the time in which the ranks were not observed must not count. */
  pause(): void {
    this.#waits.pauseAll();
  }

  /** Skips the job for `forMs`, because one of its allocations could not be stopped. */
  postpone(name: JobName, forMs: number, error: unknown): void {
    this.#turns.postpone(name, forMs);
    this.#noteFailure(name, error);
  }

  /** Picks the next allocation to move. The `avoided` clients are bad or unresponsive. Rejects with NomadError. */
  async findNextMove(
    { following: stored, replacing = [] }: Pick<Ledger, "following" | "replacing">,
    avoided: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<MoveStep> {
    const clients = this.deps.ranks();
    if (clients === undefined) {
      this.pause();
      return {};
    }
    this.#waits.resumeKnown();
    const jobs = await this.#jobs(signal);
    this.#waits.retain(jobs);
    for (const name of this.#jobClients.withNewRanks(jobs, clients)) this.#turns.makeDue(name);
    const keys = new Set(jobs.map(jobKey));
    const attempts = (stored?.attempts ?? []).filter((attempt) => keys.has(jobKey(attempt)));
    const search: Search = { clients, avoided, replacing, attempts, signal };
    const step = await this.#turns.find(jobs, (name) => this.#nextMoveInJob(name, search), {
      hasTurn: (name) => hasTurn(name, replacing, this.deps.clock.nowMs()),
      goesFirst: (name) => this.#jobClients.runsOnAny(name, avoided),
    });
    const stays = this.#waits.stays();
    const following = { attempts: search.attempts.slice(-MAX_ATTEMPTS), stays: stays.slice(0, MAX_STAYS) };
    if (step !== undefined) return { ...step, following };
    return stored === undefined && stays.length === 0 ? {} : { following };
  }

  async #jobs(signal: AbortSignal): Promise<readonly JobName[]> {
    const { nomad, clock } = this.deps;
    if (this.#listed === undefined || clock.monoMs() - this.#listed.atMonoMs >= JOB_RECHECK_INTERVAL_MS)
      this.#listed = { jobs: await nomad.followingJobs({ signal }), atMonoMs: clock.monoMs() };
    return this.#listed.jobs;
  }

  async #nextMoveInJob(name: JobName, search: Search): Promise<MoveStep | undefined> {
    const check = await this.#readJob(name, search);
    const usable = search.clients.filter(({ id }) => !search.avoided.has(id));
    const betterThan = (copy: RankedCopy) => betterClients(copy, check.job, usable, this.deps.scopeOf(copy.policy));
    const worse = check.copies.filter((copy) => betterThan(copy).length > 0);
    const isUndecided = (copy: RankedCopy) => {
      const rankNow = search.clients.find(({ id }) => id === copy.client.id)?.ranks.get(copy.policy);
      const isLive = check.live.some(({ id }) => id === copy.allocation.id);
      return isLive && mayHaveBetterClient(copy, rankNow, check.job, usable, this.deps.scopeOf(copy.policy));
    };
    const guard = new StopGuard(this.deps, check.job);
    for (const wait of this.#waits.update(name, worse, isUndecided)) {
      const targets = await this.#targetsNow(wait, betterThan(wait.copy), check, search);
      wait.reason = typeof targets === "string" ? targets : "It is being moved.";
      if (typeof targets === "string") continue;
      const verdict = await guard.judge(proposedStop(wait.copy, search.avoided), search.signal);
      if (verdict.isSafe) return { move: this.#beginMove(wait.copy, targets, check, search), stop: verdict };
      wait.reason = verdict.reason;
    }
    return undefined;
  }

  /** Reads the job, and updates its attempts in the search. */
  async #readJob(name: JobName, search: Search): Promise<JobCheck> {
    const { nomad, targetOf, clock } = this.deps;
    const { clients, avoided, signal } = search;
    const live = (await nomad.allocations(name, { signal })).filter(({ isLive }) => isLive);
    const job = await nomad.job(name, { signal });
    this.#jobClients.record(
      name,
      live.map(({ clientId }) => clientId),
    );
    const copies = followingCopies(job, live, clients, avoided);
    const followed = { job, live, copies, clients, targetOf, nowMs: clock.nowMs() };
    const isOwn = (attempt: FollowAttempt) => jobKey(attempt) === jobKey(name);
    search.attempts = search.attempts.flatMap((one) => (isOwn(one) ? (reviewAttempt(one, followed) ?? []) : one));
    return { ...followed, attempts: search.attempts.filter(isOwn), plans: new Map() };
  }

  /** Returns the IDs of the clients for which the copy is stopped now, or why it stays. */
  async #targetsNow(
    wait: Wait,
    better: readonly RankedClient[],
    check: JobCheck,
    search: Search,
  ): Promise<string[] | string> {
    const targets = await this.#allowedTargets(wait.copy, better, check, search.signal);
    if (typeof targets === "string") return targets;
    return (
      this.#reasonNotNow(wait, check, search) ??
      (await this.#reasonForNoRoom(wait.copy, targets, check, search)) ??
      targets
    );
  }

  #reasonNotNow(
    wait: Wait,
    { job, live, attempts, nowMs }: JobCheck,
    { avoided, replacing }: Search,
  ): string | undefined {
    const { delays, targetOf, areWritesBehind, clock } = this.deps;
    const { copy } = wait;
    return (
      reasonToStay(proposedStop(copy, avoided), job, live) ??
      reasonNotToRepeat(copy, attempts, usualWaitMs(copy, delays), nowMs) ??
      reasonToWait(wait, waitMs(copy, targetOf(copy.policy), delays), clock.monoMs(), nowMs) ??
      reasonToAwaitRanks(copy, areWritesBehind()) ??
      reasonToAwaitSingle(copy, replacing)
    );
  }

  async #reasonForNoRoom(
    copy: RankedCopy,
    targets: readonly string[],
    { job, plans }: JobCheck,
    { clients, signal }: Search,
  ): Promise<string | undefined> {
    const key = JSON.stringify([copy.allocation.group, targets]);
    if (!plans.has(key)) {
      const reachable = countReachable(copy, job, clients, this.deps.scopeOf(copy.policy));
      plans.set(key, await this.#room.reasonToStay({ job, copy, targets, reachable }, signal));
    }
    return plans.get(key);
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
    const clientOf = await this.#clients.read([...targets, ...live.map(({ clientId }) => clientId)], signal);
    const propertyOf = (id: string, attribute: string) => clientOf(id)?.properties.get(attribute);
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
      ...(isSingle(copy) && { isSingle: true }),
    };
  }

  /** Gives the error as the reason for the job's waiting allocations, and logs it if it is new. */
  #noteFailure(name: JobName, error: unknown): void {
    const reason = `The leader cannot move it: ${errorMessage(error)}`;
    const waiting = this.#waits.of(name);
    if (waiting.length > 0 && waiting.every((one) => one.reason !== reason))
      this.deps.logger.warn(
        { namespace: name.namespace, job: name.jobId, err: error },
        "a job cannot follow its ranks",
      );
    for (const one of waiting) one.reason = reason;
  }
}

function proposedStop({ allocation, group, isOnFaultyNode }: RankedCopy, avoided: ReadonlySet<string>): ProposedStop {
  // Ranks gather allocations on few nodes. Two of three on one node could never leave it if they did not count each other.
  const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
  return { allocation, isOnFaultyNode, avoided: otherAvoided, minHealthyOthers: minHealthyOthers(group) };
}
