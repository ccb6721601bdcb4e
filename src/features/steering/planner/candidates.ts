/** Applies the rule of goals.ts to a job: which allocations would gain from a move, and on which clients. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { DRY_RUN } from "../../../agents/nomad/steering/move-keys.js";
import { groupByKey } from "../../../base/group-by.js";
import type { Verdict } from "../moves/stay-reason.js";
import { RANK, type RankedClient } from "../ranks/rank.js";
import type { TargetState } from "../ranks/target-moves.js";
import {
  type Cluster,
  followModeOf,
  isConsidered,
  isSingle,
  isTiedButRebalanced,
  NO_POLICY,
  policiesOf,
  type MovableAllocation,
  rankOf,
} from "./jobs/movable-groups.js";
import { alternatives, betterClients, type Reach, reachableClients } from "./reach.js";
import { evictionOf, gainOf, type Goal, type GoalMeasure, GOALS, measuresOf } from "./goals.js";
import type { Layout } from "./measures.js";
import { createRuleCheck, type JobLayout } from "./jobs/own-blocks.js";

export interface ObservedJob extends JobLayout, Cluster {
  job: MovableJob;
  /** The list includes the allocations that have ended. */
  all: readonly GroupAllocation[];
  allMovable: readonly MovableAllocation[];
  scopeOf: (policy: string) => Reach;
  /** Returns undefined while the policy or its target cannot be read. */
  targetOf: (policy: string) => TargetState | undefined;
  nowMs: number;
}

/** An allocation that falls short of a goal. It can be a candidate for several. */
export interface Candidate extends MovableAllocation {
  goal: Goal;
  /** True if a move for this goal is only recorded. */
  isDryRun: boolean;
  /** The IDs of the clients for which the allocation may be stopped, or why there are none. */
  choice: Verdict<{ targets: string[] }>;
}

/** Holds what an allocation is compared with. */
interface Comparison extends ObservedJob {
  /** Returns how many of the group's allocations a client runs. */
  countOn: (client: RankedClient) => number;
  /** The clients that are neither bad nor unresponsive. */
  usable: readonly RankedClient[];
  scope: Reach;
}

/** Returns the allocations of the groups that have opted in. */
export function movableAllocations(
  job: MovableJob,
  allocations: readonly GroupAllocation[],
  cluster: Cluster,
): MovableAllocation[] {
  const clientsById = new Map(cluster.clients.map((client) => [client.id, client]));
  return allocations.flatMap((allocation): MovableAllocation | [] => {
    const group = job.groups.get(allocation.group);
    const client = clientsById.get(allocation.clientId);
    if (!allocation.isLive || group === undefined || client === undefined) return [];
    const eviction = evictionOf(group, client, cluster);
    if (eviction) return { allocation, group, client, ...eviction.goal.standing };
    if (!isConsidered(job, group) && !isTiedButRebalanced(job, group)) return [];
    const [policy = NO_POLICY] = policiesOf(group);
    const rank = rankOf(client, policy);
    if (rank === undefined) return [];
    const isOnFaultyNode = followModeOf(group) !== undefined && rank >= RANK.poor && cluster.avoided.has(client.id);
    return { allocation, group, client, policy, rank, isOnFaultyNode };
  });
}

/** Returns the job's candidates by goal. Within a goal, the largest gain comes first, and then the most crowded client. */
export function candidatesOf(observed: ObservedJob, usable: readonly RankedClient[]): Candidate[] {
  const byGroup = groupByKey(observed.allMovable, ({ allocation }) => allocation.group);
  const candidates = [...byGroup].flatMap(([name, members]) => candidatesIn(name, members, observed, usable));
  const orderOf = ({ goal }: Candidate) => GOALS.findIndex(({ name }) => name === goal.name);
  return candidates
    .sort((a, b) => orderOf(a.candidate) - orderOf(b.candidate) || a.change - b.change || b.crowd - a.crowd)
    .map(({ candidate }) => candidate);
}

function candidatesIn(
  groupName: string,
  members: readonly MovableAllocation[],
  observed: ObservedJob,
  usable: readonly RankedClient[],
) {
  const { job, live, scopeOf } = observed;
  const layout = layoutOf(groupName, observed);
  if (layout === undefined) return [];
  const { group, used } = layout;
  // An unknown client belongs to another Consul datacenter, whose leader would rebalance the group at the same time.
  const isWhole = used.length === live.filter((one) => one.group === groupName).length;
  const mayMove = isConsidered(job, group);
  const modeOf = (goal: Goal) =>
    (goal.urgency === "rebalancing" ? isWhole : mayMove) ? goal.modeOf(group) : undefined;
  const allMeasures = measuresOf(layout);
  const byClient = groupByKey(used, ({ id }) => id);
  const countOn = ({ id }: RankedClient) => byClient.get(id)?.length ?? 0;
  const shortfallsOf = (movable: MovableAllocation) => {
    const eviction = evictionOf(group, movable.client, observed);
    const measures = eviction ? measuresOf(layout, [eviction.goal]) : allMeasures;
    const gains = groupByKey(reachableClients(movable, job, usable), (to) => gainOf(measures, movable.client, to));
    return measures.flatMap((measure) => {
      const { goal } = measure;
      const mode = eviction?.mode ?? modeOf(goal);
      const scope = { ...scopeOf(movable.policy), ...(goal.urgency === "rebalancing" && { crossesUnasked: true }) };
      const gaining = gains.get(measure) ?? [];
      const choice = mode && choose(movable, measure, gaining, { ...observed, countOn, usable, scope });
      if (choice === undefined) return [];
      const change = Math.min(0, ...gaining.map((to) => measure.changeOf(movable.client, to)));
      return { goal, isDryRun: mode === DRY_RUN, choice, change };
    });
  };
  // All allocations on one client have the same choices, and finding them takes most of a large group's check.
  const onePerClient = new Map(members.map((movable) => [movable.client, movable]));
  const shortfalls = new Map([...onePerClient].map(([client, movable]) => [client, shortfallsOf(movable)]));
  return members.flatMap((movable) =>
    (shortfalls.get(movable.client) ?? []).map(({ change, ...shortfall }) => ({
      candidate: { ...movable, ...shortfall },
      change,
      crowd: countOn(movable.client),
    })),
  );
}

/** Returns undefined if the job has no such group. */
export function layoutOf(
  groupName: string,
  { job, live, clients, avoided, valuesOf }: ObservedJob,
  goal?: Goal,
): Layout<RankedClient> | undefined {
  const group = job.groups.get(groupName);
  const used = live
    .filter((one) => one.group === groupName)
    .flatMap(({ clientId }) => clients.find(({ id }) => id === clientId) ?? []);
  if (group === undefined) return undefined;
  return { group, policy: goal?.standing?.policy ?? policiesOf(group)[0] ?? NO_POLICY, used, avoided, valuesOf };
}

/** Returns the targets among the clients that would bring a gain, or undefined if the goal is no concern of the allocation. */
function choose(
  movable: MovableAllocation,
  measure: GoalMeasure,
  gaining: readonly RankedClient[],
  comparison: Comparison,
): Candidate["choice"] | undefined {
  const { job, countOn, usable, scope } = comparison;
  const allowed = alternatives(movable, job, gaining, scope);
  if (allowed.length === 0) {
    const crossing = { ...movable, group: { ...movable.group, crossesDatacenters: true, keepsDatacenter: false } };
    const stay = measure.withoutTarget?.(movable.client, {
      better: () => betterClients(movable, job, usable, scope),
      needsToCross: () => alternatives(crossing, job, gaining, scope).length > 0,
    });
    return stay && { stay };
  }
  // Beside several best nodes, rank 2 is nearly as good, and Nomad often puts the replacement there again.
  if (isSingle(movable) && movable.rank === RANK.runnerUp && betterClients(movable, job, usable, scope).length > 1)
    return { stay: { code: "small-gain" } };
  const limit = siblingLimit(movable, measure);
  const free = allowed.filter((client) => countOn(client) < limit).map(({ id }) => id);
  if (free.length === 0 && movable.isOnFaultyNode)
    return { stay: { code: "no-allowed-node", rules: ["distinct_hosts"] } };
  if (free.length === 0) return { stay: measure.whenTaken ?? { code: "better-nodes-taken" } };
  const rules = free.map(
    createRuleCheck(movable, comparison, { isRebalancing: measure.goal.urgency === "rebalancing" }),
  );
  const targets = free.filter((_, i) => rules[i] === undefined);
  if (targets.length > 0) return { targets };
  const code = movable.isOnFaultyNode ? "no-allowed-node" : "own-rules";
  return { stay: { code, rules: [...new Set(rules)].filter((rule) => rule !== undefined) } };
}

/** A target must run fewer of the group's allocations than this. */
function siblingLimit({ group, client, isOnFaultyNode }: MovableAllocation, measure: GoalMeasure): number {
  if (group.hasDistinctHosts) return 1;
  if (isOnFaultyNode || group.count === 1) return Infinity;
  // Nomad's penalty for a client with all siblings cancels any rank, and the client would be a single point of failure.
  return Math.min(group.count - 1, measure.siblingLimit?.(client) ?? Infinity);
}
