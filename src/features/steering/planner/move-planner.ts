/** Finds the next allocation to move, among the jobs that follow the ranks, are rebalanced or leave faulty nodes. */
import { isDeepStrictEqual } from "node:util";
import type { Logger } from "pino";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { NO_SELECTION, selectJob, withSelection } from "../../../agents/nomad/steering/selection.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { ClientStanding, MoveSearch, MoveStep } from "../moves/move-step.js";
import { failedCall, isTimeout, type Stay } from "../moves/stay.js";
import { isInJobFile, type StayReason, type Verdict } from "../moves/stay-reason.js";
import type { ProposedStop } from "../moves/allocation-rules.js";
import { type SafeStop, StopGuard, type StopGuardDeps } from "../moves/stop-guard.js";
import { JobTurns } from "../moves/job-turns.js";
import type { MoveJudge, Placed } from "../moves/move-tracker.js";
import { MoveLimit } from "../moves/move-limit.js";
import { MoveSpacing, type MoveSpacingDeps } from "../moves/move-spacing.js";
import type { AllocationMove, Attempt, DryRunRecord, Following, Ledger, Repair, StoredMove } from "../ledger.js";
import { type RankedClient, type RankScope, WITHIN_EACH_POOL } from "../ranks/rank.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { avoidedClients } from "../round/node-conditions.js";
import type { Round } from "../round/round.js";
import { hasGained, reviewAttempt, withAttempt } from "./attempts.js";
import { type Candidate, candidatesOf, movableAllocations, type ObservedJob } from "./candidates.js";
import { ClientHealth } from "./client-health.js";
import { ClosedClients } from "./closed-clients.js";
import { reviewRecord, withRecord } from "./dry-run.js";
import { hasAnyMode, isOptional, storedGoal } from "./goals.js";
import { inOrderOfWorth, storedStay } from "./jobs/stored-stays.js";
import { JobClients } from "./jobs/job-clients.js";
import { type Cluster, followModeOf, isSingle, nameOf, NO_POLICY, policiesOf } from "./jobs/movable-groups.js";
import { MovableJobs, type MovableJobsDeps } from "./jobs/movable-jobs.js";
import { mayHaveBetterClient, type Reach } from "./reach.js";
import { ExcludedClients, type ExcludedClientsDeps } from "./rebalance/excluded-clients.js";
import { Rebalancer, type RebalancerDeps } from "./rebalance/rebalancer.js";
import { RestingJobs } from "./rebalance/resting-jobs.js";
import { Room } from "./room.js";
import {
  hasTurn,
  judgeMove,
  type PastMoves,
  type Proposal,
  withoutFailedOptional,
  reasonInLimit,
  reasonToAwaitFirstMove,
} from "./stay-rules.js";
import { type StayOnNode, type Wait, Waits, type WaitsDeps } from "./waits.js";

export interface MovePlannerDeps
  extends
    WaitsDeps,
    Pick<MovableJobsDeps, "selection">,
    Omit<RebalancerDeps, "clock">,
    Pick<ExcludedClientsDeps, "userJobs">,
    Omit<StopGuardDeps, "nomad" | "clock"> {
  nomad: StopGuardDeps["nomad"] & Pick<NomadSteering, "movableJobs" | "job" | "planAllocations">;
  pause: { readonly isPaused: boolean };
  marker: MoveSpacingDeps["marker"] & { readonly mayMark: boolean };
  dependents: StopGuardDeps["dependents"] & MoveSpacingDeps["dependents"];
  /** Returns the clients with the ranks that Nomad's servers show, or undefined while the view is stale. */
  ranks: () => readonly RankedClient[] | undefined;
  scopeOf: (policy: string) => RankScope;
  valuesOf: ObservedJob["valuesOf"];
  /** Returns true while the rate limit delays changes of rank. */
  areWritesBehind: () => boolean;
  logger: Pick<Logger, "warn">;
}

/** Holds what one search knows about the cluster. The search updates `attempts` and `dryRuns`. */
interface Search {
  datacenter: string;
  clients: readonly RankedClient[];
  avoided: ReadonlySet<string>;
  /** The clients that are not avoided. */
  usable: readonly RankedClient[];
  past: PastMoves;
  attempts: readonly Attempt[];
  dryRuns: readonly DryRunRecord[];
  signal: AbortSignal;
}

/** Holds what one check has read about a job. */
type JobCheck = Pick<Proposal, "observed" | "guard" | "plans">;

/** These limits keep the ledger small, because each move writes it several times. */
const MAX_ATTEMPTS = 500;
const MAX_STAYS = 2_000;
/** With these reasons, nothing is in an allocation's way. */
const UNDER_WAY = new Set<StayReason["code"]>([
  "moving",
  "queued",
  "too-many-replacements",
  "dry-run",
  "dry-run-queued",
]);

export class MovePlanner implements MoveSearch, MoveJudge {
  readonly limit = new MoveLimit();
  readonly #turns: JobTurns;
  readonly #waits: Waits;
  readonly #health: ClientHealth;
  readonly #closedClients: ClosedClients;
  readonly #rebalancer: Rebalancer;
  readonly #resting: RestingJobs;
  readonly #room: Room;
  readonly #spacing: MoveSpacing;
  readonly #jobClients = new JobClients();
  readonly #jobs: MovableJobs;
  /** What the last search has seen. */
  #cluster: Cluster = { clients: [], avoided: new Set(), ineligible: new Map() };

  constructor(private readonly deps: MovePlannerDeps) {
    this.#turns = new JobTurns({
      clock: deps.clock,
      onRefusal: (name, error) => this.#noteFailure(name, failedCall(name, error)),
    });
    this.#jobs = new MovableJobs(deps);
    this.#waits = new Waits({ targetOf: (policy) => this.#targetOf(policy), clock: deps.clock });
    this.#health = new ClientHealth(deps.clock);
    const excluded = new ExcludedClients(deps);
    this.#closedClients = new ClosedClients({ excluded, jobs: this.#jobs, clock: deps.clock });
    this.#rebalancer = new Rebalancer(deps, excluded, this.#health, this.#waits);
    this.#resting = new RestingJobs(deps.clock);
    this.#room = new Room(deps);
    this.#spacing = new MoveSpacing(deps);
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
    return this.#staysOf(({ isDryRun }) => !isDryRun);
  }

  /** Returns the allocations that cannot move and belong in the ledger's refusals, also in a dry run. */
  staysToRecord(): StayOnNode[] {
    const stays = [false, true].flatMap((isDryRun) =>
      this.#staysOf((one) => one.isDryRun === isDryRun && one.goal.recordsStays === true),
    );
    return stays.filter(({ reason }) => !UNDER_WAY.has(reason.code));
  }

  /** The jobs that had opted in at the last search. */
  get jobs(): Pick<MovableJobs, "names" | "get"> {
    return this.#jobs;
  }

  standingOf({ group, replacement }: Placed): ClientStanding {
    const client = (this.deps.ranks() ?? this.#cluster.clients).find(({ id }) => id === replacement.clientId);
    return { node: client?.node, rank: client?.ranks.get(policiesOf(group)[0] ?? NO_POLICY) };
  }

  isOptional({ goal }: StoredMove): boolean {
    return isOptional(goal);
  }

  isLeftAlone(repair: Repair, job?: MovableJob): boolean {
    const selection = this.deps.selection?.() ?? NO_SELECTION;
    const group = job && withSelection(job, selection).groups.get(repair.group);
    const hasNoMode = group !== undefined && !hasAnyMode(group);
    return hasNoMode || selectJob(selection, repair) === "excepted";
  }

  /** A replacement on the same client has always missed. Without the move's record or the ranks, no more is known. */
  hasMissed({ allocationId }: StoredMove, { job, all, replacement }: Placed, { following }: Ledger): boolean {
    const attempt = following?.groupAttempts?.find((one) => one.allocationId === allocationId);
    const isKnown = attempt !== undefined && this.#cluster.clients.some(({ id }) => id === replacement.clientId);
    const isGain = isKnown ? hasGained(attempt, this.#observe(job, all)) : undefined;
    const isBack = all.some(({ id, clientId }) => id === allocationId && clientId === replacement.clientId);
    return isBack || isGain === false;
  }

  async findNextMove(round: Round, mayCheck: (job: JobName) => boolean): Promise<MoveStep> {
    const { ledger, datacenter, conditions, signal } = round;
    const { following: stored, ...past } = ledger;
    const avoided = avoidedClients(conditions.nodes.values());
    const ineligible = ineligibleClients(round);
    const ranked = this.deps.ranks();
    this.#waits.resumeKnown({ hasRanks: ranked !== undefined });
    const jobs = await this.#jobs.list(ineligible.size > 0, signal);
    // If the last job without ranks has just left the list, one more search clears its reasons from the ledger.
    const hasWaits = this.#waits.all().some(({ candidate }) => candidate.policy === NO_POLICY);
    if (ranked === undefined && this.#jobs.withoutRanks.size === 0 && !hasWaits) {
      this.pauseWaits();
      return {};
    }
    const clients = ranked ?? (await this.#rebalancer.unrankedClients(datacenter, signal));
    this.#cluster = { clients, avoided, ineligible };
    this.#waits.retain(jobs);
    this.#health.observe(clients, conditions.nodes);
    this.#closedClients.observe(conditions.nodes.values(), ledger);
    const targets = clients.filter(({ id, isSchedulable }) => isSchedulable && this.#rebalancer.mayBeTarget(id));
    if (this.#resting.observe(targets.map(({ id }) => id))) this.#rebalancer.noteNewTarget();
    const { moves } = past;
    this.limit.update(this.#jobs.movingCount, withoutFailedOptional(moves), this.deps.clock.nowMs());
    for (const name of this.#jobClients.withNewRanks(jobs, clients)) this.#turns.makeDue(name);
    const keys = new Set(jobs.map(jobKey));
    const isListed = (name: JobName) => keys.has(jobKey(name));
    const search: Search = {
      datacenter,
      clients,
      avoided,
      usable: clients.filter(({ id }) => !avoided.has(id)),
      past,
      attempts: (stored?.groupAttempts ?? []).filter(isListed),
      dryRuns: (stored?.dryRuns ?? []).map((one) => (isListed(one) ? one : { ...one, waiting: [] })),
      signal,
    };
    const check = (name: JobName) =>
      this.#nextMoveInJob(name, search).catch((error: unknown) => {
        if (isTimeout(error)) this.#noteFailure(name, failedCall(name, error));
        throw error;
      });
    const found = this.#turns.find(jobs, check, {
      hasTurn: (name) =>
        mayCheck(name) &&
        this.#needsCheck(name, past) &&
        (ranked !== undefined || this.#jobs.withoutRanks.has(jobKey(name))) &&
        hasTurn(name, past, this.limit.value, this.deps.clock.nowMs()),
      // Jobs whose calls keep timing out would otherwise take every turn.
      goesFirst: (name) =>
        this.#jobClients.runsOnAny(name, avoided) &&
        this.#waits.of(name).every(({ reason }) => reason.code !== "call-failed"),
    });
    // A timeout ends the search, because the next job could take as long. The round still writes what it has learnt.
    const step = await found.catch((error: unknown) => {
      if (!isTimeout(error)) throw error;
      round.failLater(error);
      return undefined;
    });
    // All moves have ended. Their success does not predict that of the next failover's moves, so the limit starts again.
    if (step === undefined && moves.length === 0) this.limit.reset();
    const following = this.#followingAfter(search);
    if (step !== undefined) return { ...step, following };
    return stored === undefined && following.stays.length === 0 ? {} : { following };
  }

  /**
   * A job that follows the ranks or runs on an ineligible node needs its check, because its moves can be urgent. Any
   * other job is skipped while its checks are postponed, or while it lacks only a place among the overlapping moves. It
   * stays due, and so takes the next free place at once.
   */
  #needsCheck(name: JobName, past: PastMoves): boolean {
    const job = this.#jobs.cached(name);
    if (job === undefined || [...job.groups.values()].some(followModeOf)) return true;
    if (this.#jobClients.runsOnAny(name, this.#cluster.ineligible)) return true;
    const lacksPlace = ({ candidate: { goal }, reason }: Wait) =>
      reason.code === reasonInLimit(goal, past.moves, this.limit.value)?.code ||
      reason.code === reasonToAwaitFirstMove(goal, past, this.deps.clock.nowMs())?.code;
    return !this.#resting.has(job) && !this.#waits.of(name).some(lacksPlace);
  }

  #followingAfter({ attempts, dryRuns }: Search): Following {
    const nowMs = this.deps.clock.nowMs();
    const stays = [false, true].flatMap((isDryRun) =>
      inOrderOfWorth(this.#staysOf((one) => one.isDryRun === isDryRun)),
    );
    return {
      groupAttempts: attempts.toSorted((a, b) => a.misses - b.misses).slice(-MAX_ATTEMPTS),
      stays: stays.slice(0, MAX_STAYS).map((stay) => storedStay(stay, nowMs)),
      ...(dryRuns.length > 0 && { dryRuns: [...dryRuns] }),
    };
  }

  #staysOf(isIncluded: (candidate: Candidate) => boolean): StayOnNode[] {
    return this.#jobs.names.flatMap((name) => this.#waits.stays(name, isIncluded));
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
    const { observed } = check;
    const { usable } = search;
    // Changing ranks cannot decide a wait that has no policy.
    const undecided = this.#waits.of(name).filter(({ candidate }) => {
      if (candidate.goal.wait !== "allocation" || candidate.policy === NO_POLICY) return false;
      const rankNow = search.clients.find(({ id }) => id === candidate.client.id)?.ranks.get(candidate.policy);
      const isLive = observed.live.some(({ id }) => id === candidate.allocation.id);
      return isLive && mayHaveBetterClient(candidate, rankNow, observed.job, usable, this.#scopeOf(candidate.policy));
    });
    const candidates = await this.#rebalancer.narrow(candidatesOf(observed, usable), observed);
    // A marked allocation goes first, although another group's may have become due meanwhile.
    const isMarked = ({ candidate }: Wait) => Number(this.#spacing.hasBegun(candidate.allocation.id));
    const waits = this.#waits.update(name, candidates, undecided).sort((a, b) => isMarked(b) - isMarked(a));
    const waiting = this.#waits.of(name).flatMap(({ candidate }) => (candidate.isDryRun ? candidate : []));
    search.dryRuns = search.dryRuns.map((one) =>
      jobKey(one) === jobKey(name) ? reviewRecord(one, observed, waiting) : one,
    );
    for (const [index, wait] of waits.entries()) {
      const { candidate } = wait;
      const verdict = await this.#judge(wait, check, search);
      if (verdict.stay === undefined && (await this.#jobs.hasChanged(observed.job, search.signal))) return undefined;
      wait.reason = verdict.stay ?? { code: "moving" };
      if (verdict.stay !== undefined) continue;
      const move = this.#moveOf(candidate, verdict, observed.job);
      if (candidate.isDryRun) {
        const ofGroup = waiting.filter(({ allocation }) => allocation.group === move.group);
        search.dryRuns = withRecord(search.dryRuns, move, ofGroup, observed.targetOf(candidate.policy)?.id);
        wait.reason = { code: "dry-run", atMs: move.atMs };
        continue;
      }
      // The job has no further check until the replacement is healthy, so earlier reasons would become outdated.
      for (const later of waits.slice(index + 1)) later.reason = { code: "queued" };
      search.attempts = withAttempt({ candidate, observed, targets: verdict.targets, attempts: search.attempts });
      this.#spacing.note(move.allocationId);
      return { move, stop: verdict };
    }
    if (this.#waits.of(name).every(({ reason }) => isInJobFile(reason)))
      this.#resting.begin(observed.job, this.#jobs.names.length);
    return undefined;
  }

  /** Reads the job, and updates its attempts in the search. */
  async #readJob(name: JobName, search: Search): Promise<JobCheck> {
    const all = await this.deps.nomad.allocations(name, { signal: search.signal });
    const observed = this.#observe(await this.#jobs.get(name, all, search.signal), all);
    this.#jobClients.record(
      name,
      observed.live.map(({ clientId }) => clientId),
    );
    const isOwn = (record: JobName) => jobKey(record) === jobKey(name);
    search.attempts = search.attempts.flatMap((one) => (isOwn(one) ? (reviewAttempt(one, observed) ?? []) : one));
    return { observed, plans: new Map(), guard: new StopGuard(this.deps, observed.job) };
  }

  #observe(job: ObservedJob["job"], all: ObservedJob["all"]): ObservedJob {
    const live = all.filter(({ isLive }) => isLive);
    return {
      job,
      all,
      live,
      allMovable: movableAllocations(job, live, this.#cluster),
      ...this.#cluster,
      scopeOf: (policy) => this.#scopeOf(policy),
      targetOf: (policy) => this.#targetOf(policy),
      valuesOf: this.deps.valuesOf,
      nowMs: this.deps.clock.nowMs(),
    };
  }

  /** Returns the IDs of the clients for which the allocation is stopped now, or why it stays. */
  async #judge(wait: Wait, check: JobCheck, search: Search): Promise<Verdict<SafeStop & Pick<Proposal, "targets">>> {
    const { delays, pause, clock, areWritesBehind } = this.deps;
    const { candidate } = wait;
    if (candidate.choice.stay !== undefined) return candidate.choice;
    const held = new Set(search.clients.flatMap((one) => (one.held && candidate.policy !== NO_POLICY ? one.id : [])));
    const targets = candidate.choice.targets.filter((id) => !held.has(id));
    const verdict = await judgeMove({
      wait,
      candidate,
      targets,
      stop: {
        ...proposedStop(candidate, search.avoided, this.deps.marker),
        isOptional: isOptional(candidate.goal.name),
      },
      limit: this.limit.value,
      isPaused: pause.isPaused,
      areWritesBehind: areWritesBehind(),
      waits: this.#waits,
      health: this.#health,
      closedClients: this.#closedClients,
      rebalancer: this.#rebalancer,
      room: this.#room,
      spacing: this.#spacing,
      delays,
      monoMs: clock.monoMs(),
      ...check,
      ...search,
    });
    return verdict.stay === undefined ? { targets, ...verdict } : verdict;
  }

  #moveOf(candidate: Candidate, { served }: SafeStop, { namespace, jobId }: JobName): AllocationMove {
    const { allocation, client, goal } = candidate;
    return {
      phase: "stopping",
      node: nameOf(client),
      namespace,
      jobId,
      group: allocation.group,
      allocationId: allocation.id,
      atMs: this.deps.clock.nowMs(),
      isStopped: false,
      ...(served && { served }),
      ...storedGoal(goal),
      ...omitUndefined({ rankReason: goal.why(candidate) }),
      ...(isSingle(candidate) && { isSingle: true }),
      ...(candidate.isOnFaultyNode && { isOffFaultyNode: true }),
    };
  }

  /** Gives the reason to the job's waiting allocations, and logs it if it is new. */
  #noteFailure(name: JobName, reason: StayReason): void {
    const waiting = this.#waits.of(name);
    if (waiting.length > 0 && waiting.every((one) => !isDeepStrictEqual(one.reason, reason)))
      this.deps.logger.warn({ namespace: name.namespace, job: name.jobId, reason }, "cannot move a job's allocations");
    for (const one of waiting) one.reason = reason;
  }
}

/** An allocation is not moved off a node whose network has recovered. */
function ineligibleClients({ mode, ledger, conditions }: Round): Cluster["ineligible"] {
  const notes = ledger.notes.filter(
    ({ node, phase }) => mode !== "off" && phase === "ineligible" && conditions.nodes.get(node)?.condition === "bad",
  );
  return new Map(notes.map((note) => [note.clientId, note]));
}

function proposedStop(
  { allocation, group, isOnFaultyNode, goal }: Candidate,
  avoided: ReadonlySet<string>,
  { mayMark }: MovePlannerDeps["marker"],
): ProposedStop {
  // Other allocations on the same node may count as healthy. Otherwise, if two of three ran on a bad node, neither could
  // ever leave it.
  const otherAvoided = new Set([...avoided].filter((id) => id !== allocation.clientId));
  const acceptsRisks = isOnFaultyNode && !goal.isOnlySelected?.(group);
  return { allocation, isOnFaultyNode, acceptsRisks, avoided: otherAvoided, mayMark };
}
