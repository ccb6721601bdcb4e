/** Finds the next allocation to move to a node with a better rank or to the far side, among the jobs with ibrl_follow_ranks. */
import { isDeepStrictEqual } from "node:util";
import type { Logger } from "pino";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { MoveSearch, MoveStep } from "../moves/move-step.js";
import { failedCall, type Stay } from "../moves/stay.js";
import { isWellPlaced, type StayReason, stayText, type Verdict } from "../moves/stay-reason.js";
import { type ProposedStop, reasonToStay } from "../moves/allocation-rules.js";
import { type SafeStop, StopGuard, type StopGuardDeps } from "../moves/stop-guard.js";
import { JobTurns } from "../moves/job-turns.js";
import { MoveLimit } from "../moves/move-limit.js";
import { type AllocationMove, type DryRunRecord, type FollowAttempt, seeksBetterRank } from "../ledger.js";
import type { RankedClient, RankScope } from "../ranks/rank.js";
import type { Round } from "../round/round.js";
import { lastAttempt, newAttempt, reasonNotToRepeat, reviewAttempt } from "./attempts.js";
import { type Candidate, candidatesOf, type FollowedJob } from "./candidates.js";
import {
  countReachable,
  followingAllocations,
  isSingle,
  mayHaveBetterClient,
  minHealthyOthers,
  type RankedAllocation,
  reachableClients,
} from "./follow-rules.js";
import { reasonNotToRecord, reviewRecord, withRecord } from "./dry-run.js";
import { FarClients } from "./far-clients.js";
import { FollowingJobs } from "./following-jobs.js";
import { JobClients } from "./job-clients.js";
import { Room } from "./room.js";
import {
  awaitFarTargets,
  type FollowDelays,
  hasTurn,
  type PastMoves,
  reasonToAwaitClients,
  reasonToAwaitRanks,
  reasonToAwaitReplacements,
  reasonToAwaitRest,
  reasonToWait,
  usualWaitMs,
  waitMs,
} from "./timing-rules.js";
import { type Wait, Waits, type WaitsDeps } from "./waits.js";

export interface RankFollowerDeps extends WaitsDeps, Omit<StopGuardDeps, "nomad" | "clock"> {
  nomad: StopGuardDeps["nomad"] & Pick<NomadSteering, "followingJobs" | "job" | "planAllocations">;
  pause: { readonly isPaused: boolean };
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  scopeOf: (policy: string) => RankScope;
  valuesOf: FollowedJob["valuesOf"];
  /** Returns true while the rate limit delays changes of rank. */
  areWritesBehind: () => boolean;
  delays: FollowDelays;
  logger: Pick<Logger, "warn">;
}

/** Holds what one search knows about the cluster. The search updates `attempts` and `dryRuns`. */
interface Search {
  clients: readonly RankedClient[];
  avoided: ReadonlySet<string>;
  /** The clients that are not avoided. */
  usable: readonly RankedClient[];
  moves: PastMoves;
  attempts: readonly FollowAttempt[];
  dryRuns: readonly DryRunRecord[];
  signal: AbortSignal;
}

/** Holds what one check has read about a job. */
interface JobCheck extends FollowedJob {
  attempts: readonly FollowAttempt[];
  guard: StopGuard;
  /** Allocations of one group with the same targets share the reason why there is too little room. */
  plans: Map<string, StayReason | undefined>;
}

interface AllowedStop extends SafeStop {
  targets: string[];
}

/** These limits keep the ledger far below the size limit of a KV value. */
const MAX_ATTEMPTS = 500;
const MAX_STAYS = 200;

export class RankFollower implements MoveSearch {
  readonly limit = new MoveLimit();
  readonly #turns: JobTurns;
  readonly #waits: Waits;
  readonly #farClients: FarClients;
  readonly #room: Room;
  readonly #jobClients = new JobClients();
  readonly #jobs: FollowingJobs;

  constructor(private readonly deps: RankFollowerDeps) {
    this.#turns = new JobTurns({
      clock: deps.clock,
      onRefusal: (name, error) => this.#noteFailure(name, failedCall(name, error)),
    });
    this.#jobs = new FollowingJobs(deps);
    this.#waits = new Waits(deps);
    this.#farClients = new FarClients(deps.clock);
    this.#room = new Room(deps);
  }

  /** Pauses all waits until the next search, because the time in which the ranks were not observed must not count. */
  pauseWaits(): void {
    this.#waits.pauseAll();
    // The limit starts again at its minimum, because replacements may have failed under another leader meanwhile.
    this.limit.reset();
  }

  postpone(name: JobName, forMs: number, reason: StayReason): void {
    this.#turns.postpone(name, forMs);
    this.#noteFailure(name, reason);
  }

  /** Leaves out the groups in a dry run, which must cause neither a notice nor an alert. */
  stays(): Stay[] {
    return this.#staysOf({ isDryRun: false });
  }

  /** The jobs that had opted in at the last search. */
  get jobs(): Pick<FollowingJobs, "names" | "get"> {
    return this.#jobs;
  }

  async findNextMove({ ledger, signal }: Round, avoided: ReadonlySet<string>): Promise<MoveStep> {
    const { following: stored, ...moves } = ledger;
    const clients = this.deps.ranks();
    if (clients === undefined) {
      this.pauseWaits();
      return {};
    }
    this.#waits.resumeKnown();
    const usable = clients.filter(({ id }) => !avoided.has(id));
    this.#farClients.observe(clients, avoided);
    const jobs = await this.#jobs.list(signal);
    this.#waits.retain(jobs);
    const { replacing = [] } = moves;
    this.limit.update(this.#jobs.movingCount, replacing, this.deps.clock.nowMs());
    for (const name of this.#jobClients.withNewRanks(jobs, clients)) this.#turns.makeDue(name);
    const keys = new Set(jobs.map(jobKey));
    const attempts = (stored?.attempts ?? []).filter((attempt) => keys.has(jobKey(attempt)));
    const dryRuns = (stored?.dryRuns ?? []).map((one) => (keys.has(jobKey(one)) ? one : { ...one, waiting: [] }));
    const search: Search = { clients, avoided, usable, moves, attempts, dryRuns, signal };
    const step = await this.#turns.find(jobs, (name) => this.#nextMoveInJob(name, search), {
      hasTurn: (name) => hasTurn(name, moves, this.limit.value, this.deps.clock.nowMs()),
      goesFirst: (name) => this.#jobClients.runsOnAny(name, avoided),
    });
    // All moves have ended. Their success does not predict that of the next failover's moves, so the limit starts again.
    if (step === undefined && replacing.length === 0) this.limit.reset();
    const nowMs = this.deps.clock.nowMs();
    // Well-placed allocations stay for ever, so they go last, and cannot push other reasons out of the limited list.
    const stays = this.stays()
      .sort((a, b) => Number(isWellPlaced(a.reason)) - Number(isWellPlaced(b.reason)))
      .concat(this.#staysOf({ isDryRun: true }))
      .slice(0, MAX_STAYS)
      .map(({ allocationId, goal, reason }) => ({
        allocationId,
        ...omitUndefined({ goal }),
        code: reason.code,
        reason: stayText(reason, nowMs),
      }));
    const following = {
      attempts: search.attempts.slice(-MAX_ATTEMPTS),
      stays,
      ...(search.dryRuns.length > 0 && { dryRuns: [...search.dryRuns] }),
    };
    if (step !== undefined) return { ...step, following };
    return stored === undefined && stays.length === 0 ? {} : { following };
  }

  #staysOf({ isDryRun }: { isDryRun: boolean }): Stay[] {
    return this.#jobs.names.flatMap((name) => {
      const waits = this.#waits.of(name).filter(({ candidate }) => candidate.group.isDryRun === isDryRun);
      const ids = new Set(waits.map(({ candidate }) => candidate.allocation.id));
      return this.#waits.stays(name).filter(({ allocationId }) => ids.has(allocationId));
    });
  }

  async #nextMoveInJob(name: JobName, search: Search): Promise<MoveStep | undefined> {
    const check = await this.#readJob(name, search);
    const { usable } = search;
    const undecided = this.#waits.of(name).filter(({ candidate }) => {
      if (!seeksBetterRank(candidate.goal)) return false;
      const rankNow = search.clients.find(({ id }) => id === candidate.client.id)?.ranks.get(candidate.policy);
      const isLive = check.live.some(({ id }) => id === candidate.allocation.id);
      return isLive && mayHaveBetterClient(candidate, rankNow, check.job, usable, this.deps.scopeOf(candidate.policy));
    });
    const waits = this.#waits.update(name, candidatesOf(check, usable), undecided);
    const waiting = this.#waits.of(name).map(({ candidate }) => candidate);
    search.dryRuns = search.dryRuns.map((one) =>
      jobKey(one) === jobKey(name) ? reviewRecord(one, check, waiting) : one,
    );
    for (const [index, wait] of waits.entries()) {
      const { candidate } = wait;
      const verdict = await this.#judge(wait, check, search);
      if (verdict.stay === undefined && (await this.#jobs.hasChanged(check.job, search.signal))) return undefined;
      wait.reason = verdict.stay ?? { code: "moving" };
      if (verdict.stay !== undefined) continue;
      const move = this.#moveOf(candidate, verdict, check);
      if (!candidate.group.followsRanks) {
        const ofGroup = waiting.filter(({ allocation }) => allocation.group === move.group);
        search.dryRuns = withRecord(search.dryRuns, move, ofGroup, this.deps.targetOf(candidate.policy)?.id);
        wait.reason = { code: "dry-run", atMs: move.atMs };
        continue;
      }
      // The job has no further check until the replacement is healthy, so earlier reasons would become outdated.
      for (const later of waits.slice(index + 1)) later.reason = { code: "queued" };
      this.#recordAttempt(candidate, verdict, check, search);
      return { move, stop: verdict };
    }
    return undefined;
  }

  /** Reads the job, and updates its attempts in the search. */
  async #readJob(name: JobName, search: Search): Promise<JobCheck> {
    const { nomad, scopeOf, targetOf, valuesOf, clock } = this.deps;
    const { clients, avoided, signal } = search;
    const all = await nomad.allocations(name, { signal });
    const live = all.filter(({ isLive }) => isLive);
    const job = await this.#jobs.get(name, all, signal);
    this.#jobClients.record(
      name,
      live.map(({ clientId }) => clientId),
    );
    const allRanked = followingAllocations(job, live, clients, avoided);
    const followed = { job, all, live, allRanked, clients, scopeOf, targetOf, valuesOf, nowMs: clock.nowMs() };
    const isOwn = (attempt: FollowAttempt) => jobKey(attempt) === jobKey(name);
    search.attempts = search.attempts.flatMap((one) => (isOwn(one) ? (reviewAttempt(one, followed) ?? []) : one));
    return {
      ...followed,
      attempts: search.attempts.filter(isOwn),
      plans: new Map(),
      guard: new StopGuard(this.deps, job),
    };
  }

  /** Returns the IDs of the clients for which the allocation is stopped now, or why it stays. */
  async #judge(wait: Wait, check: JobCheck, search: Search): Promise<Verdict<AllowedStop>> {
    const { candidate } = wait;
    const allowed = candidate.choice;
    if (allowed.stay !== undefined) return allowed;
    const held =
      reasonNotToRecord(candidate, check.job, search.dryRuns) ??
      this.#reasonToHold(candidate, allowed.targets, check, search);
    if (held !== undefined) return { stay: held };
    const due = this.#dueTargets(wait, allowed.targets, check);
    if (due.stay !== undefined) return due;
    const { targets } = due;
    const stay =
      reasonToAwaitRanks(candidate, this.deps.areWritesBehind()) ??
      reasonToAwaitReplacements(candidate, search.moves, this.limit.value, check.nowMs) ??
      (await this.#reasonForNoRoom(candidate, targets, check, search));
    if (stay !== undefined) return { stay };
    const safe = await check.guard.judge(proposedStop(candidate, search.avoided), search.signal);
    return safe.stay === undefined ? { targets, ...safe } : safe;
  }

  /** Returns a reason to stay that applies regardless of how long the allocation has waited. */
  #reasonToHold(
    candidate: Candidate,
    targets: readonly string[],
    check: JobCheck,
    { clients, avoided }: Search,
  ): StayReason | undefined {
    const { delays, targetOf, pause } = this.deps;
    const { job, live } = check;
    if (pause.isPaused) return { code: "paused" };
    return (
      reasonToStay(proposedStop(candidate, avoided), job, live) ??
      reasonNotToRepeat(candidate, targets, check, usualWaitMs(candidate, delays)) ??
      reasonToAwaitRest(candidate, targetOf(candidate.policy), delays) ??
      (seeksBetterRank(candidate.goal)
        ? undefined
        : reasonToAwaitClients(candidate, reachableClients(candidate, job, clients), avoided))
    );
  }

  /** Returns the targets for which the wait is over. */
  #dueTargets(wait: Wait, targets: string[], { job }: JobCheck): Verdict<{ targets: string[] }> {
    const { delays, targetOf, clock } = this.deps;
    const { group, policy, goal } = wait.candidate;
    if (!seeksBetterRank(goal)) {
      const waits = this.#waits.of(job).filter(({ candidate }) => candidate.goal === goal && candidate.group === group);
      const healthy = new Map(targets.map((id) => [id, this.#farClients.healthOf(id, policy)]));
      return awaitFarTargets(waits, healthy, delays, clock.monoMs());
    }
    const stay = reasonToWait(wait, waitMs(wait.candidate, targetOf(policy), delays), clock.monoMs());
    return stay === undefined ? { targets } : { stay };
  }

  async #reasonForNoRoom(
    candidate: Candidate,
    targets: readonly string[],
    { job, plans }: JobCheck,
    { clients, signal }: Search,
  ): Promise<StayReason | undefined> {
    const key = JSON.stringify([candidate.allocation.group, candidate.goal, targets]);
    if (!plans.has(key)) {
      const reachable = countReachable(candidate, job, clients, this.deps.scopeOf(candidate.policy));
      plans.set(key, await this.#room.reasonToStay({ job, candidate, targets, reachable }, signal));
    }
    return plans.get(key);
  }

  #recordAttempt(candidate: Candidate, { targets: [target = ""] }: AllowedStop, check: JobCheck, search: Search): void {
    const last = lastAttempt(candidate, check.attempts);
    search.attempts = [...search.attempts.filter((one) => one !== last), newAttempt(candidate, target, check, last)];
  }

  #moveOf(candidate: Candidate, { served }: AllowedStop, check: JobCheck): AllocationMove {
    const { allocation, client, policy, rank, goal } = candidate;
    return {
      kind: "rank",
      node: client.node ?? client.id,
      namespace: check.job.namespace,
      jobId: check.job.jobId,
      group: allocation.group,
      allocationId: allocation.id,
      atMs: this.deps.clock.nowMs(),
      isStopped: false,
      ...(served && { served }),
      goal,
      rankReason:
        goal === "far"
          ? `Too many of its group's allocations ran in the same zone as the target of policy ${policy}.`
          : `Its node had rank ${rank} by policy ${policy}.`,
      ...(isSingle(candidate) && { isSingle: true }),
      ...(candidate.isOnFaultyNode && { isOffFaultyNode: true }),
    };
  }

  /** Gives the reason to the job's waiting allocations, and logs it if it is new. */
  #noteFailure(name: JobName, reason: StayReason): void {
    const waiting = this.#waits.of(name);
    if (waiting.length > 0 && waiting.every((one) => !isDeepStrictEqual(one.reason, reason)))
      this.deps.logger.warn(
        { namespace: name.namespace, job: name.jobId, reason },
        "cannot move a job's allocations to better ranks",
      );
    for (const one of waiting) one.reason = reason;
  }
}

function proposedStop(
  { allocation, group, isOnFaultyNode }: RankedAllocation,
  avoided: ReadonlySet<string>,
): ProposedStop {
  // Other allocations on the same node may count as healthy. Otherwise, if two of three ran on a bad node, neither could
  // ever leave it.
  const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
  return { allocation, isOnFaultyNode, avoided: otherAvoided, minHealthyOthers: minHealthyOthers(group) };
}
