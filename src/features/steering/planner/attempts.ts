/**
 * Judges each move, and limits how often a group is disturbed without a lasting gain. It does no I/O. A move is a "gain" if Nomad
 * puts the replacement where it serves the goal, and otherwise a "miss", which can happen by chance. What made Nomad pass over
 * the targets can apply to each allocation, so a group has one record for each kind of `Tries`.
 */
import { jobKey } from "../../../agents/nomad/job-name.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Attempt } from "../ledger.js";
import { replacementsOf } from "../moves/move-progress.js";
import type { StayReason } from "../moves/stay-reason.js";
import { MARK_TTL_MS } from "../ranks/failing-clients.js";
import { RANK, type Rank, type RankedClient } from "../ranks/rank.js";
import { type Candidate, layoutOf, type ObservedJob } from "./candidates.js";
import { type Goal, goalNamed, goalOf, measuresOf, storedGoal, type Tries } from "./goals.js";
import { isSingle, rankOf } from "./jobs/movable-groups.js";
import { isGuarded } from "./jobs/rendered-blocks.js";
import { countOn, type Layout, type Standing } from "./measures.js";
import { countReachable, reachableClients } from "./reach.js";

/** A move that is about to be made, with the records of all jobs. */
interface NextMove {
  candidate: Candidate;
  targets: readonly string[];
  observed: ObservedJob;
  attempts: readonly Attempt[];
}

interface Review extends ObservedJob {
  goal: Goal;
  layout: Layout<RankedClient>;
}

/** By this time after a move, the ranks show the effect of the job's own traffic. */
const LASTING_AFTER_MS = 1_800_000;
/** The rest, or backoff, after a miss. Nomad repeats its choice until the clients' loads have changed. */
const REST_MS = 3_600_000;
/** A group rests for this long after its last allowed miss, and for twice as long after each further series of misses. */
const LONG_REST_MS = 86_400_000;
const MAX_REST_MS = 30 * LONG_REST_MS;
/** This keeps the ledger small. */
const MAX_MOVED = 500;

const ageOf = (atMs: number, nowMs: number) => Math.abs(nowMs - atMs);

function attemptOf({ candidate, observed, attempts }: NextMove, tries: Tries | undefined): Attempt | undefined {
  const isOfGroup = (one: Attempt) => one.group === candidate.allocation.group && jobKey(one) === jobKey(observed.job);
  return attempts.find((one) => isOfGroup(one) && goalNamed(one.goal)?.tries === tries);
}

/** Returns the records with this move, which counts as a miss until its gain shows. */
export function withAttempt(move: NextMove): Attempt[] {
  const { candidate, targets, observed, attempts } = move;
  const { allocation, group, client, policy, rank, goal } = candidate;
  const { namespace, jobId, version: jobVersion } = observed.job;
  const last = attemptOf(move, goal.tries);
  const layout = layoutOf(allocation.group, observed, goal) as Review["layout"];
  const { shortOfGoal, choices } = chancesOf(client, { ...observed, goal, layout });
  const attempt: Attempt = {
    namespace,
    jobId,
    jobVersion,
    group: allocation.group,
    rulesHash: group.rulesHash,
    ...storedGoal(goal),
    atMs: observed.nowMs,
    allocationId: allocation.id,
    clientId: client.id,
    rank,
    target: targets[0] ?? "",
    ...omitUndefined({ serviceId: observed.targetOf(policy)?.id, missedAtMs: last?.missedAtMs }),
    ...(last?.hasFailed && goal.urgency !== "urgent" && { hasFailed: true }),
    result: "open",
    misses: (last?.misses ?? 0) + 1,
    moved: goal.tries.hasRests ? [] : [...(last?.moved ?? []), allocation.name].slice(-MAX_MOVED),
    shortOfGoal,
    choices: Math.max(choices, last?.choices ?? 0),
    poorClients: last?.poorClients ?? [],
  };
  return [...attempts.filter((one) => one !== last), attempt];
}

/** Returns a function that says whether a move to a client improves the goal's measure, and worsens none above it. */
function gainTest(from: Standing, goal: Goal, layout: Layout): (to: RankedClient) => boolean {
  const all = measuresOf(layout);
  const measures = all.slice(0, all.findIndex((one) => one.goal.name === goal.name) + 1);
  return (to) => {
    // A replacement on a client with a borrowed rank does not show that the job's rules are against the move.
    if (goal.urgency === "urgent" && to.borrowedPolicies?.includes(layout.policy)) return true;
    if (goal.side) return to.sides?.get(layout.policy) === goal.side;
    const changes = measures.map((one) => one.changeOf(from, to));
    return rankOf(to, layout.policy) !== undefined && (changes.at(-1) ?? 0) < 0 && Math.max(...changes) <= 0;
  };
}

/** Nomad avoids putting a group's allocations together, so up to the group's size each further client makes a gain more likely. */
function chancesOf(from: Standing, { goal, layout, job, clients, allMovable: [movable] }: Review) {
  const isGain = gainTest(from, goal, layout);
  const gaining = movable ? countReachable(movable, job, clients.filter(isGain), { outsiders: new Set() }) : 0;
  const shortOfGoal = layout.group.count - layout.used.filter(isGain).length;
  return { isGain, shortOfGoal, choices: Math.min(gaining, layout.group.count) };
}

/** Returns the client that the allocation left, with the rank that it had then. */
function originOf({ clientId, rank }: Attempt, { clients, layout }: Review): Standing {
  const client = clients.find(({ id }) => id === clientId);
  return { ...client, id: clientId, ranks: new Map([[layout.policy, rank as Rank]]) };
}

/** Updates a record, and returns undefined if it says nothing about further moves. */
export function reviewAttempt(attempt: Attempt, observed: ObservedJob): Attempt | undefined {
  const goal = goalOf(attempt);
  const layout = layoutOf(attempt.group, observed, goal);
  if (goal === undefined || layout?.group.rulesHash !== attempt.rulesHash) return undefined;
  const review = { ...observed, goal, layout };
  const poorClients = attempt.poorClients.filter(({ atMs }) => ageOf(atMs, observed.nowMs) < REST_MS);
  const judged = judge({ ...attempt, poorClients }, review);
  return goal.tries.hasRests ? endWithTime(judged, goal.tries.limit, observed.nowMs) : endWithChange(judged, review);
}

/** Returns whether the move has reached its goal, or undefined while that is not known. */
export function hasGained(attempt: Attempt, observed: ObservedJob): boolean | undefined {
  const goal = goalOf(attempt);
  const layout = layoutOf(attempt.group, observed, goal);
  const { result } = goal && layout ? judge(attempt, { ...observed, goal, layout }) : attempt;
  return result === "open" ? undefined : result === "gain";
}

/** Decides the result once Nomad has placed the replacement. Only a failure can change it later. */
function judge(attempt: Attempt, review: Review): Attempt {
  const { goal, layout, all, clients, nowMs } = review;
  const { result, misses, atMs } = attempt;
  if (result === "void") return attempt;
  const voided: Attempt = { ...attempt, result: "void", misses: Math.max(0, misses - 1) };
  if (all.some(({ id, isLive }) => id === attempt.allocationId && isLive))
    return { ...voided, moved: attempt.moved.slice(0, -1) };
  const replacements = replacementsOf(attempt, all);
  const hasFailed = ageOf(atMs, nowMs) < REST_MS && replacements.some(({ status }) => status === "failed");
  const known = { ...attempt, ...(hasFailed && { hasFailed }) };
  if (result === "miss") return known;
  const missed: Attempt = { ...known, result: "miss", misses: misses + Number(result === "gain"), missedAtMs: nowMs };
  // Perhaps the job cannot run there at all. A replacement that crashes looks like a gain until Nomad reschedules it.
  if (hasFailed && goal.urgency !== "urgent") return missed;
  const chosen = replacements.find(({ isLive }) => isLive);
  if (result === "gain" || chosen === undefined) return known;
  const [from, to] = [originOf(attempt, review), clients.find(({ id }) => id === chosen.clientId)];
  if (to === undefined) return missed;
  const before = { ...layout, used: [from, ...layout.used.toSpliced(layout.used.indexOf(to), 1)] };
  // A gain that might not last must not undo earlier misses, or the two could alternate for ever.
  const keepsMisses = goal.tries.hasRests === true || (known.hasFailed === true && goal.urgency !== "urgent");
  if (gainTest(from, goal, before)(to)) return { ...known, result: "gain", misses: keepsMisses ? voided.misses : 0 };
  const rank = to.id === from.id ? attempt.rank : rankOf(to, layout.policy);
  if (rank === undefined) return known;
  // If something else, such as a drain, has changed the group too, its layout says nothing about this move.
  const hasNewer = all.some(({ group, createIndex }) => group === attempt.group && createIndex > chosen.createIndex);
  if (goal.urgency === "rebalancing" && (hasNewer || layout.used.length < layout.group.count)) return voided;
  const poorIds = Math.min(rank, attempt.rank) >= RANK.poor ? [...new Set([from.id, to.id])] : [];
  return { ...missed, poorClients: [...attempt.poorClients, ...poorIds.map((id) => ({ id, atMs }))] };
}

function longRestMs(misses: number, limit: number): number {
  return Math.min(LONG_REST_MS * 2 ** (Math.floor(misses / limit) - 1), MAX_REST_MS);
}

/** Misses are remembered for a day, or for twice their long rest, so that the next series follows on. */
function endWithTime(attempt: Attempt, limit: number, nowMs: number): Attempt | undefined {
  const { result, misses, atMs, missedAtMs = atMs } = attempt;
  const isRemembered = ageOf(result === "open" ? atMs : missedAtMs, nowMs) < 2 * longRestMs(misses, limit);
  if (misses > 0 && isRemembered) return attempt;
  return result === "gain" && ageOf(atMs, nowMs) < REST_MS ? { ...attempt, misses: 0 } : undefined;
}

/** A record without misses is kept while its gain has not lasted, because the job's own traffic can worsen each new node. */
function endWithChange(attempt: Attempt, review: Review): Attempt | undefined {
  const { goal, layout, job, clients, targetOf, nowMs } = review;
  const { group, policy } = layout;
  // After a failover, neither a miss nor a lost gain is the job's fault.
  const service = targetOf(policy);
  if (service !== undefined && service.id !== attempt.serviceId) return undefined;
  const isNewVersion = attempt.jobVersion !== job.version;
  const ageMs = ageOf(attempt.atMs, nowMs);
  const isOld = ageMs >= LASTING_AFTER_MS && attempt.poorClients.length === 0;
  const { isGain, shortOfGoal, choices } = chancesOf(originOf(attempt, review), review);
  // The whole group is counted, because a deployment can exchange the nodes of its allocations.
  const hasImproved = shortOfGoal < attempt.shortOfGoal;
  // A repaired image has the same placement rules.
  if (attempt.hasFailed && goal.urgency !== "urgent")
    return isNewVersion || (isOld && hasImproved) ? undefined : attempt;
  if (attempt.misses === 0 && isNewVersion) return undefined;
  const target = clients.find(({ id }) => id === attempt.target);
  const hasData = target !== undefined && (target.ranks.get(policy) ?? RANK.noData) !== RANK.noData;
  const isTargetLost = target?.isSchedulable !== true || (hasData && !isGain(target));
  const mayBeSpoiled = target !== undefined && countOn(layout, target) > 0;
  const hasMoreChoice = attempt.misses > 0 && choices > attempt.choices;
  if (isOld && (hasImproved || hasMoreChoice || (isTargetLost && !mayBeSpoiled))) return undefined;
  // A miss after a failed replacement does not show that the job's rules are against the move, so it is forgotten when the
  // client's mark for failed starts expires. A group of one keeps its count of moves, because each is an outage.
  if (attempt.hasFailed && ageMs >= MARK_TTL_MS) return group.count === 1 ? { ...attempt, misses: 0 } : undefined;
  return hasImproved || isTargetLost ? { ...attempt, misses: 0 } : attempt;
}

/** Returns a reason if the group's earlier moves hold this one back. Without rests, each miss doubles `waitMs`. */
export function reasonNotToRepeat(move: NextMove, waitMs: number): StayReason | undefined {
  const { candidate, observed } = move;
  const { allocation, group, client, goal } = candidate;
  const { nowMs } = observed;
  const own = attemptOf(move, goal.tries);
  const { limit: usualLimit, limitOnFaultyNode = usualLimit } = goal.tries;
  const limit = candidate.isOnFaultyNode ? limitOnFaultyNode : usualLimit;
  if (goal.tries.hasRests) return own?.result === "miss" ? reasonToRest(own, limit, nowMs) : undefined;
  const missed = [own, attemptOf(move, goal.tries.alsoCounts)].flatMap((one) => (one?.misses ? one : []));
  const misses = missed.reduce((sum, one) => sum + one.misses, 0);
  if (misses >= (isSingle(candidate) || (own?.misses && crowdsLoneNearClient(move)) ? 1 : limit))
    return { code: "too-many-misses", moves: misses, isAfterFailures: goal.urgency !== "urgent" && own?.hasFailed };
  const moves = own?.moved.filter((name) => name === allocation.name).length ?? 0;
  if (moves >= limit) return { code: "no-lasting-gain", moves };
  // The guard keeps Nomad from choosing a poor client again, and so does that client's being ineligible.
  const poor = own?.poorClients.findLast(({ id }) => id === client.id && client.isSchedulable && !isGuarded(group));
  if (poor !== undefined) return { code: "poor-node-chosen", untilMs: poor.atMs + REST_MS };
  const backoffMs = waitMs * 2 ** misses;
  return missed.some(({ atMs }) => ageOf(atMs, nowMs) < backoffMs) ? { code: "retry-backoff", backoffMs } : undefined;
}

function reasonToRest(
  { misses, atMs, missedAtMs = atMs }: Attempt,
  limit: number,
  nowMs: number,
): StayReason | undefined {
  const endsSeries = misses % limit === 0;
  const restMs = endsSeries ? longRestMs(misses, limit) : REST_MS;
  if (ageOf(missedAtMs, nowMs) >= restMs) return undefined;
  const untilMs = missedAtMs + restMs;
  return endsSeries
    ? { code: "rebalancing-given-up", moves: misses, untilMs }
    : { code: "rebalancing-missed", untilMs };
}

/** Returns true for an inward move to the only near client, if that runs as many of the group as the allocation's own. */
function crowdsLoneNearClient({ candidate, targets, observed: { job, live, clients } }: NextMove): boolean {
  const { allocation, client, policy } = candidate;
  const [near, second] = reachableClients(candidate, job, clients).filter(({ sides }) => sides?.get(policy) === "near");
  if (client.sides?.get(policy) !== "far" || near === undefined || second !== undefined) return false;
  const runsOn = (id: string) => live.filter((one) => one.group === allocation.group && one.clientId === id).length;
  return targets.includes(near.id) && runsOn(near.id) >= runsOn(client.id);
}
