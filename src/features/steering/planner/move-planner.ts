/** Finds the next allocation to move, among the jobs that follow the ranks or are rebalanced. */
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
import {
  type AllocationMove,
  type DryRunRecord,
  type FollowAttempt,
  type Following,
  isRebalancing,
  type Rebalancing,
  seeksBetterRank,
} from "../ledger.js";
import { type RankedClient, type RankScope, WITHIN_EACH_POOL } from "../ranks/rank.js";
import type { Round } from "../round/round.js";
import { lastAttempt, newAttempt, reasonNotToRepeat, reviewAttempt } from "./attempts.js";
import { type Candidate, candidatesOf, type ObservedJob } from "./candidates.js";
import { ClientHealth } from "./client-health.js";
import {
  movableAllocations,
  isSingle,
  minHealthyOthers,
  NO_POLICY,
  type RankedAllocation,
} from "./jobs/movable-groups.js";
import { countReachable, mayHaveBetterClient, type Reach, reachableClients } from "./reach.js";
import { reasonNotToRecord, reviewRecord, withRecord } from "./dry-run.js";
import { MovableJobs, type MovableJobsDeps } from "./jobs/movable-jobs.js";
import { JobClients } from "./jobs/job-clients.js";
import { reasonToRest, reviewRebalancing, withMove } from "./rebalance/misses.js";
import { Rebalancer, type RebalancerDeps } from "./rebalance/rebalancer.js";
import { Room } from "./room.js";
import {
  hasTurn,
  type PastMoves,
  provenAt,
  reasonToAwaitClients,
  reasonToAwaitFarSide,
  reasonToAwaitHeldClients,
  reasonToAwaitRanks,
  reasonToAwaitReplacements,
  reasonToAwaitRest,
  reasonToWait,
  usualWaitMs,
  waitMs,
} from "./timing-rules.js";
import { type Wait, Waits, type WaitsDeps } from "./waits.js";

export interface MovePlannerDeps
  extends
    WaitsDeps,
    Pick<MovableJobsDeps, "selection">,
    Omit<RebalancerDeps, "clock">,
    Omit<StopGuardDeps, "nomad" | "clock"> {
  nomad: StopGuardDeps["nomad"] & Pick<NomadSteering, "followingJobs" | "job" | "planAllocations">;
  pause: { readonly isPaused: boolean };
  marker: { readonly mayMark: boolean };
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  scopeOf: (policy: string) => RankScope;
  valuesOf: ObservedJob["valuesOf"];
  /** Returns true while the rate limit delays changes of rank. */
  areWritesBehind: () => boolean;
  logger: Pick<Logger, "warn">;
}

/** Holds what one search knows about the cluster. The search updates `attempts`, `rebalancing` and `dryRuns`. */
interface Search {
  datacenter: string;
  clients: readonly RankedClient[];
  avoided: ReadonlySet<string>;
  /** The clients that are not avoided. */
  usable: readonly RankedClient[];
  moves: PastMoves;
  attempts: readonly FollowAttempt[];
  rebalancing: readonly Rebalancing[];
  dryRuns: readonly DryRunRecord[];
  signal: AbortSignal;
}

/** Holds what one check has read about a job. */
interface JobCheck extends ObservedJob {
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
const MAX_REBALANCED_GROUPS = 300;
const MAX_STAYS = 200;

export class MovePlanner implements MoveSearch {
  readonly limit = new MoveLimit();
  readonly #turns: JobTurns;
  readonly #waits: Waits;
  readonly #health: ClientHealth;
  readonly #rebalancer: Rebalancer;
  readonly #room: Room;
  readonly #jobClients = new JobClients();
  readonly #jobs: MovableJobs;

  constructor(private readonly deps: MovePlannerDeps) {
    this.#turns = new JobTurns({
      clock: deps.clock,
      onRefusal: (name, error) => this.#noteFailure(name, failedCall(name, error)),
    });
    this.#jobs = new MovableJobs(deps);
    this.#waits = new Waits({ targetOf: (policy) => this.#targetOf(policy), clock: deps.clock });
    this.#health = new ClientHealth(deps.clock);
    this.#rebalancer = new Rebalancer(deps, this.#health, this.#waits);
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
  get jobs(): Pick<MovableJobs, "names" | "get"> {
    return this.#jobs;
  }

  async findNextMove(
    round: Round,
    avoided: ReadonlySet<string>,
    mayCheck: (job: JobName) => boolean,
  ): Promise<MoveStep> {
    const { ledger, datacenter, conditions, signal } = round;
    const { following: stored, ...moves } = ledger;
    const ranked = this.deps.ranks();
    this.#waits.resumeKnown({ hasRanks: ranked !== undefined });
    const jobs = await this.#jobs.list(signal);
    if (ranked === undefined && this.#jobs.rebalanced.size === 0) {
      this.pauseWaits();
      return {};
    }
    const clients = ranked ?? (await this.#rebalancer.unrankedClients(datacenter, signal));
    this.#waits.retain(jobs);
    this.#health.observe(clients, conditions.nodes.values());
    const { replacing = [] } = moves;
    this.limit.update(this.#jobs.movingCount, replacing, this.deps.clock.nowMs());
    for (const name of this.#jobClients.withNewRanks(jobs, clients)) this.#turns.makeDue(name);
    const keys = new Set(jobs.map(jobKey));
    const isListed = (name: JobName) => keys.has(jobKey(name));
    const search: Search = {
      datacenter,
      clients,
      avoided,
      usable: clients.filter(({ id }) => !avoided.has(id)),
      moves,
      attempts: (stored?.attempts ?? []).filter(isListed),
      rebalancing: (stored?.rebalancing ?? []).filter(isListed),
      dryRuns: (stored?.dryRuns ?? []).map((one) => (isListed(one) ? one : { ...one, waiting: [] })),
      signal,
    };
    const step = await this.#turns.find(jobs, (name) => this.#nextMoveInJob(name, search), {
      hasTurn: (name) =>
        mayCheck(name) &&
        (ranked !== undefined || this.#jobs.rebalanced.has(jobKey(name))) &&
        hasTurn(name, moves, this.limit.value, this.deps.clock.nowMs()),
      goesFirst: (name) => this.#jobClients.runsOnAny(name, avoided),
    });
    // All moves have ended. Their success does not predict that of the next failover's moves, so the limit starts again.
    if (step === undefined && replacing.length === 0) this.limit.reset();
    const following = this.#followingAfter(search);
    if (step !== undefined) return { ...step, following };
    return stored === undefined && following.stays.length === 0 ? {} : { following };
  }

  #followingAfter({ attempts, rebalancing, dryRuns }: Search): Following {
    const nowMs = this.deps.clock.nowMs();
    // Well-placed allocations stay for ever, so they go last, and cannot push other reasons out of the limited list.
    const weightOf = ({ goal, reason }: Stay) => (isWellPlaced(reason) ? 2 : Number(isRebalancing(goal)));
    const stays = this.stays()
      .sort((a, b) => weightOf(a) - weightOf(b))
      .concat(this.#staysOf({ isDryRun: true }))
      .slice(0, MAX_STAYS)
      .map(({ allocationId, goal, reason }) => ({
        allocationId,
        ...omitUndefined({ goal }),
        code: reason.code,
        reason: stayText(reason, nowMs),
      }));
    const byMisses = rebalancing.toSorted((a, b) => a.missesAtMs.length - b.missesAtMs.length);
    return {
      attempts: attempts.slice(-MAX_ATTEMPTS),
      stays,
      ...(dryRuns.length > 0 && { dryRuns: [...dryRuns] }),
      ...(rebalancing.length > 0 && { rebalancing: byMisses.slice(-MAX_REBALANCED_GROUPS) }),
    };
  }

  #staysOf(mode: { isDryRun: boolean }): Stay[] {
    return this.#jobs.names.flatMap((name) => this.#waits.stays(name, mode));
  }

  #targetOf(policy: string) {
    return policy === NO_POLICY ? { id: undefined, isFollowedQuickly: false } : this.deps.targetOf(policy);
  }

  #scopeOf(policy: string): Reach {
    const scope = policy === NO_POLICY ? { ...WITHIN_EACH_POOL, isAcrossPools: true } : this.deps.scopeOf(policy);
    return { ...scope, crossesUnasked: this.#targetOf(policy)?.isNear === true };
  }

  async #nextMoveInJob(name: JobName, search: Search): Promise<MoveStep | undefined> {
    const check = await this.#readJob(name, search);
    const { usable } = search;
    const undecided = this.#waits.of(name).filter(({ candidate }) => {
      if (!seeksBetterRank(candidate.goal)) return false;
      const rankNow = search.clients.find(({ id }) => id === candidate.client.id)?.ranks.get(candidate.policy);
      const isLive = check.live.some(({ id }) => id === candidate.allocation.id);
      return isLive && mayHaveBetterClient(candidate, rankNow, check.job, usable, this.#scopeOf(candidate.policy));
    });
    const candidates = await this.#rebalancer.narrow(candidatesOf(check, usable), check);
    const waits = this.#waits.update(name, candidates, undecided);
    const waiting = this.#waits.of(name).flatMap(({ candidate }) => (candidate.isDryRun ? candidate : []));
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
      if (candidate.isDryRun) {
        const ofGroup = waiting.filter(({ allocation }) => allocation.group === move.group);
        search.dryRuns = withRecord(search.dryRuns, move, ofGroup, check.targetOf(candidate.policy)?.id);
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
    const { nomad, valuesOf, clock } = this.deps;
    const { clients, avoided, signal } = search;
    const all = await nomad.allocations(name, { signal });
    const live = all.filter(({ isLive }) => isLive);
    const job = await this.#jobs.get(name, all, signal);
    this.#jobClients.record(
      name,
      live.map(({ clientId }) => clientId),
    );
    const observed: ObservedJob = {
      job,
      all,
      live,
      allRanked: movableAllocations(job, live, clients, avoided),
      clients,
      avoided,
      scopeOf: (policy) => this.#scopeOf(policy),
      targetOf: (policy) => this.#targetOf(policy),
      valuesOf,
      nowMs: clock.nowMs(),
    };
    const isOwn = (record: JobName) => jobKey(record) === jobKey(name);
    search.attempts = search.attempts.flatMap((one) => (isOwn(one) ? (reviewAttempt(one, observed) ?? []) : one));
    search.rebalancing = search.rebalancing.flatMap((one) =>
      isOwn(one) ? (reviewRebalancing(one, observed) ?? []) : one,
    );
    return {
      ...observed,
      attempts: search.attempts.filter(isOwn),
      plans: new Map(),
      guard: new StopGuard(this.deps, job),
    };
  }

  /** Returns the IDs of the clients for which the allocation is stopped now, or why it stays. */
  async #judge(wait: Wait, check: JobCheck, search: Search): Promise<Verdict<AllowedStop>> {
    const { candidate } = wait;
    const { choice, goal } = candidate;
    if (choice.stay !== undefined) return choice;
    const held = new Set(
      check.clients.flatMap((client) => (client.held && candidate.policy !== NO_POLICY ? client.id : [])),
    );
    const wanted = choice.targets.filter((id) => !held.has(id));
    const stop = proposedStop(candidate, search.avoided, this.deps.marker);
    const hold =
      reasonNotToRecord(candidate, check.job, search.dryRuns) ??
      (await this.#reasonToHold(candidate, wanted, check, search)) ??
      (await this.#reasonToWait(wait, wanted, check)) ??
      reasonToAwaitRanks(candidate, this.deps.areWritesBehind()) ??
      reasonToAwaitReplacements(candidate, search.moves, this.limit.value, check.nowMs) ??
      // This can last for months, and must not cost a plan in each check.
      (await check.guard.reasonInRestarts(stop, search.signal));
    if (hold !== undefined) return { stay: hold };
    const targets = wanted.filter((id) => goal !== "far" || this.#isProven(id, candidate.policy));
    const noRoom = await this.#reasonForNoRoom(candidate, targets, check, search);
    if (noRoom !== undefined) {
      // A far client that has not proven itself yet might have room.
      const unproven = wanted.filter((id) => !targets.includes(id));
      return { stay: (unproven.length > 0 ? await this.#reasonToWait(wait, unproven, check) : undefined) ?? noRoom };
    }
    const safe = await check.guard.judge(stop, search.signal);
    if (safe.stay !== undefined) return safe;
    const drain = isRebalancing(goal)
      ? await this.#rebalancer.reasonInNewDrain(candidate, check, search.datacenter, search.signal)
      : undefined;
    return drain === undefined ? { targets, ...safe } : { stay: drain };
  }

  /** Returns a reason to stay that applies regardless of how long the allocation has waited. */
  async #reasonToHold(
    candidate: Candidate,
    targets: readonly string[],
    check: JobCheck,
    search: Search,
  ): Promise<StayReason | undefined> {
    const { delays, pause } = this.deps;
    const { job, all, live, clients, avoided, guard } = check;
    if (pause.isPaused) return { code: "paused" };
    const stay = reasonToStay(proposedStop(candidate, avoided, this.deps.marker), job, live);
    if (stay?.code === "old-version")
      return (await guard.reasonInUpdate(candidate.allocation.group, all, search.signal)) ?? stay;
    const reachable = reachableClients(candidate, job, clients);
    return (
      stay ??
      (targets.length === 0 ? { code: "clients-held" } : reasonToAwaitHeldClients(candidate, reachable)) ??
      (isRebalancing(candidate.goal)
        ? reasonToRest(rebalancingOf(candidate, check, search), check.nowMs)
        : reasonNotToRepeat(candidate, targets, check, usualWaitMs(candidate, delays))) ??
      reasonToAwaitRest(candidate, check.targetOf(candidate.policy), delays) ??
      reasonToAwaitClients(candidate, reachable, avoided)
    );
  }

  async #reasonToWait(wait: Wait, targets: readonly string[], check: JobCheck): Promise<StayReason | undefined> {
    const { delays, clock } = this.deps;
    const { group, policy, goal } = wait.candidate;
    if (isRebalancing(goal)) return this.#rebalancer.reasonToWait(wait.candidate, targets, check);
    if (seeksBetterRank(goal))
      return reasonToWait(wait, waitMs(wait.candidate, check.targetOf(policy), delays), clock.monoMs());
    const waits = this.#waits
      .of(check.job)
      .filter(({ candidate }) => candidate.goal === goal && candidate.group === group);
    const health = targets.map((id) => this.#health.healthOf(id, policy));
    return reasonToAwaitFarSide(waits, health, delays, clock.monoMs());
  }

  #isProven(clientId: string, policy: string): boolean {
    const { delays, clock } = this.deps;
    return provenAt(this.#health.healthOf(clientId, policy), delays).sinceMonoMs <= clock.monoMs();
  }

  async #reasonForNoRoom(
    candidate: Candidate,
    targets: readonly string[],
    { job, plans }: JobCheck,
    { clients, signal }: Search,
  ): Promise<StayReason | undefined> {
    const key = JSON.stringify([candidate.allocation.group, candidate.goal, targets]);
    if (!plans.has(key)) {
      const reachable = countReachable(candidate, job, clients, this.#scopeOf(candidate.policy));
      const ids = new Set(targets);
      const question = { job, candidate, targets: clients.filter(({ id }) => ids.has(id)), reachable };
      plans.set(key, await this.#room.reasonToStay(question, signal));
    }
    return plans.get(key);
  }

  #recordAttempt(candidate: Candidate, { targets: [target = ""] }: AllowedStop, check: JobCheck, search: Search): void {
    if (isRebalancing(candidate.goal)) {
      const record = rebalancingOf(candidate, check, search);
      search.rebalancing = [...search.rebalancing.filter((one) => one !== record), withMove(candidate, check, record)];
      return;
    }
    const last = lastAttempt(candidate, check.attempts);
    search.attempts = [...search.attempts.filter((one) => one !== last), newAttempt(candidate, target, check, last)];
  }

  #moveOf(candidate: Candidate, { served }: AllowedStop, check: JobCheck): AllocationMove {
    const { allocation, client, goal } = candidate;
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
      rankReason: reasonToMove(candidate),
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

function rebalancingOf({ allocation }: Candidate, { job }: JobCheck, search: Search): Rebalancing | undefined {
  return search.rebalancing.find((one) => jobKey(one) === jobKey(job) && one.group === allocation.group);
}

function reasonToMove({ goal, policy, rank }: Candidate): string {
  if (goal === "spread") return "Its group was not spread out as the job's spread blocks ask.";
  if (goal === "crowding") return "Its client ran at least half of the group, while an equally good one ran none.";
  return goal === "far"
    ? `Too many of its group's allocations ran in the same zone as the target of policy ${policy}.`
    : `Its node had rank ${rank} by policy ${policy}.`;
}

function proposedStop(
  { allocation, group, isOnFaultyNode }: RankedAllocation,
  avoided: ReadonlySet<string>,
  { mayMark }: MovePlannerDeps["marker"],
): ProposedStop {
  // Other allocations on the same node may count as healthy. Otherwise, if two of three ran on a bad node, neither could
  // ever leave it.
  const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
  return { allocation, isOnFaultyNode, avoided: otherAvoided, minHealthyOthers: minHealthyOthers(group), mayMark };
}
