/**
 * Lists what a move can be for, and has the rule that chooses every move. A move must improve one goal's measure and worsen
 * none above it, and its goal is the highest one that it improves. Other code reads a goal's row, and never its name.
 */
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { DRY_RUN, type MoveMode } from "../../../agents/nomad/steering/move-keys.js";
import type { Attempt } from "../ledger.js";
import { RANK, type RankedClient, type Side } from "../ranks/rank.js";
import {
  type Cluster,
  followModeOf,
  isAsked,
  type MovableAllocation,
  NO_POLICY,
  rebalanceModeOf,
} from "./jobs/movable-groups.js";
import * as measures from "./measures.js";
import type { Layout, Measure, Standing } from "./measures.js";

export interface Goal {
  /** The ledger stores the name, and the API and a metric show it. */
  name: string;
  /** The reason in the web UI's table of moves. */
  label: string;
  /** Returns undefined if the group has not opted in to moves for the goal. */
  modeOf: (group: MovableGroup) => MoveMode | undefined;
  /** Returns undefined if the goal is no concern of the group. */
  measure: (layout: Layout) => Measure | undefined;
  /** Any move but an urgent one is optional. Rebalancing also has a key of its own, and waits for a calm cluster. */
  urgency: "urgent" | "can-wait" | "rebalancing";
  /** The delay runs for the allocation alone, or for its group and one target (delays.ts), or most targets (rebalance/calm.ts). */
  wait: "allocation" | "one-target" | "most-targets";
  tries: Tries;
  /** The side that a replacement must reach. */
  side?: Side;
  /** The code of the reason to stay if no target has room. */
  noRoom: "no-room-on-better-nodes" | "no-room-on-far-nodes" | "no-room-to-rebalance";
  /** Says in the history why the allocation was moved, unless the history has that already. */
  why: (moved: MovableAllocation) => string | undefined;
  /** How `cluster explain` shows a group that a rebalancing move would help: the word in its row, and a sentence. */
  shortfall?: { balance: "uneven" | "crowded"; text: (move: Unevenness, count: number) => string };
  /** True if the delay runs, but holds no move back. */
  skipsWait?: boolean;
  /** Returns true if only --rebalance asks for the move, so that the job's owner has accepted no risk. */
  isOnlySelected?: (group: MovableGroup) => boolean;
  /** True if the ledger's refusals name each allocation that stays, so that `cluster faults` shows it. */
  recordsStays?: boolean;
  /** The standing that replaces the client's rank, so that the group's policy has no part in the move. */
  standing?: Pick<MovableAllocation, "policy" | "rank" | "isOnFaultyNode">;
  /**
   * The fields that differ in an eviction, which is a move off a bad client that IBRL has made ineligible. No other goal
   * applies to an allocation that is evicted.
   */
  eviction?: Partial<Goal> & Required<Pick<Goal, "standing">>;
}

/** A move that would rebalance a group. */
export interface Unevenness {
  goal?: string;
  /** The attribute of the uneven spread. Without one, the ends are clients. */
  attribute?: string;
  from: End;
  to: End;
}

/** `count` is of the allocations with the attribute's `value`, or else of those on the client. */
interface End {
  clientId: string;
  value?: string;
  count: number;
}

/** Goals with the same tries share a group's count of misses (attempts.ts). */
export interface Tries {
  /** The limit on a group's misses, and on an allocation's moves without a lasting gain. */
  limit: number;
  limitOnFaultyNode?: number;
  /** The misses of these more urgent tries count too, because the replacement could land where theirs did. */
  alsoCounts?: Tries;
  /**
   * True if a miss is followed by a rest, which is a backoff of an hour or more, and ends with time.
   * Otherwise, it ends when the ranks or the clients change.
   */
  hasRests?: boolean;
}

const OFF_FAULTY: Tries = { limit: 3, limitOnFaultyNode: 5 };
const INWARD: Tries = { limit: 3, alsoCounts: OFF_FAULTY };
const OUTWARD: Tries = { limit: 3 };
const EVENING_OUT: Tries = { limit: 3, hasRests: true };

const placeOf = ({ clientId, value }: End) => value ?? `client ${clientId.slice(0, 8)}`;
const shareOf = (end: End, count: number) => `${end.count} of the group's ${count} allocations`;
const hadRank = ({ rank, policy }: MovableAllocation) => `Its node had rank ${rank} by policy ${policy}.`;

/** The most important goal comes first. */
export const GOALS: readonly Goal[] = [
  {
    name: "faulty", // No allocation runs on a poor or refused client, or on a bad one that IBRL has made ineligible.
    label: "poor or refused node",
    modeOf: followModeOf,
    measure: measures.faultyClients,
    urgency: "urgent",
    wait: "allocation",
    tries: OFF_FAULTY,
    noRoom: "no-room-on-better-nodes",
    why: hadRank,
    eviction: {
      // Rebalancing includes evictions, unless the group leaves by its ranks.
      modeOf: (group) => {
        const { leavesBadHosts, rebalanceMode, count, minHealthy } = group;
        if (leavesBadHosts !== undefined) return leavesBadHosts ? "true" : undefined;
        const leavesByRank = group.followsRanks || rebalanceMode === DRY_RUN ? followModeOf(group) : undefined;
        // A group of one that has not accepted an outage would only cause a notice at each fault.
        return isAsked(group) && !leavesByRank && (count > 1 || minHealthy === "0") ? rebalanceMode : undefined;
      },
      measure: measures.anyOtherClient,
      standing: { policy: NO_POLICY, rank: RANK.poor, isOnFaultyNode: true },
      skipsWait: true, // The node has been bad for two minutes before it became ineligible.
      isOnlySelected: ({ leavesBadHosts, hasRebalanceKey }) => leavesBadHosts !== true && !hasRebalanceKey,
      recordsStays: true,
      why: () => undefined,
    },
  },
  {
    name: "near", // At least half of the group runs in the target's zone.
    label: "too few near the database",
    modeOf: followModeOf,
    measure: measures.tooManyFar,
    urgency: "urgent",
    wait: "allocation",
    tries: INWARD,
    side: "near",
    noRoom: "no-room-on-better-nodes",
    why: hadRank,
  },
  {
    name: "far", // At most three quarters do.
    label: "too many near the database",
    modeOf: followModeOf,
    measure: measures.tooManyNear,
    urgency: "can-wait",
    wait: "one-target",
    tries: OUTWARD,
    side: "far",
    noRoom: "no-room-on-far-nodes",
    why: ({ policy }) => `Too many of its group's allocations ran in the same zone as the target of policy ${policy}.`,
  },
  {
    name: "rank", // Each allocation has the best rank that its affinities tell apart.
    label: "better rank",
    modeOf: followModeOf,
    measure: measures.worseRanks,
    urgency: "urgent",
    wait: "allocation",
    tries: INWARD,
    noRoom: "no-room-on-better-nodes",
    why: hadRank,
  },
  {
    name: "spread", // The group is spread out as its own spread blocks ask.
    label: "uneven spread",
    modeOf: rebalanceModeOf,
    measure: measures.ownSpreads,
    urgency: "rebalancing",
    wait: "most-targets",
    tries: EVENING_OUT,
    noRoom: "no-room-to-rebalance",
    why: () => "Its group was not spread out as the job's spread blocks ask.",
    shortfall: {
      balance: "uneven",
      text: ({ attribute, from, to }, count) =>
        `The group is not spread over ${attribute} as its job asks: ${placeOf(from)} has ${shareOf(from, count)}, and ${placeOf(to)} has ${to.count || "none"}.`,
    },
  },
  {
    name: "crowding", // No client runs half of the group while an equally good one runs none.
    label: "crowded client",
    modeOf: rebalanceModeOf,
    measure: measures.crowding,
    urgency: "rebalancing",
    wait: "most-targets",
    tries: EVENING_OUT,
    noRoom: "no-room-to-rebalance",
    why: () => "Its client ran at least half of the group, while an equally good one ran none.",
    shortfall: {
      balance: "crowded",
      text: ({ from, to }, count) =>
        `${placeOf(from)} runs ${shareOf(from, count)}, while ${placeOf(to)} is equally good and runs none.`,
    },
  },
];

/** The rows as they apply in an eviction. */
const EVICTIONS = GOALS.flatMap((goal) => (goal.eviction ? { ...goal, ...goal.eviction } : []));

/** Returns undefined unless IBRL has made the client ineligible, and the group has opted in to evictions. */
export function evictionOf(group: MovableGroup, client: RankedClient, { ineligible }: Cluster) {
  const note = ineligible.get(client.id);
  const goal = note && EVICTIONS.find(({ modeOf }) => modeOf(group));
  return goal && { goal, mode: note.isDryRun ? DRY_RUN : goal.modeOf(group) };
}

export function evictionModeOf(group: MovableGroup): MoveMode | undefined {
  return EVICTIONS.map(({ modeOf }) => modeOf(group)).find(Boolean);
}

/** Returns true if IBRL may move the group for any goal, if only in a dry run. */
export function hasAnyMode(group: MovableGroup): boolean {
  return [...GOALS, ...EVICTIONS].some(({ modeOf }) => modeOf(group));
}

/** The fields with which the ledger names a row. */
type StoredGoal = Pick<Attempt, "goal" | "wasIneligible">;

export function storedGoal(goal: Goal): StoredGoal {
  return { goal: goal.name, ...(EVICTIONS.some((one) => one === goal) && { wasIneligible: true }) };
}

/** The reverse of storedGoal(). */
export function goalOf({ goal, wasIneligible }: StoredGoal): Goal | undefined {
  return wasIneligible ? EVICTIONS.find(({ name }) => name === goal) : goalNamed(goal);
}

/** A leader of a later release can store an unknown one. */
export function goalNamed(name: string | undefined): Goal | undefined {
  return GOALS.find((goal) => goal.name === name);
}

export function isUrgent(name: string | undefined): boolean {
  return goalNamed(name)?.urgency === "urgent";
}

export function isOptional(name: string | undefined): boolean {
  return goalNamed(name) !== undefined && !isUrgent(name);
}

export function isRebalancing(name: string | undefined): boolean {
  return goalNamed(name)?.urgency === "rebalancing";
}

/** Returns true for a goal that takes allocations off faulty nodes, which it can do without ranks. */
export function canEvict(name: string | undefined): boolean {
  return goalNamed(name)?.eviction !== undefined;
}

export type GoalMeasure = Measure & { goal: Goal };

export function measuresOf(layout: Layout, goals = GOALS): GoalMeasure[] {
  return goals.flatMap((goal) => {
    const measure = goal.measure(layout);
    return measure ? { goal, ...measure } : [];
  });
}

/** Returns the measure for which an allocation would move between these clients, or undefined if it should not. */
export function gainOf(all: readonly GoalMeasure[], from: Standing, to: Standing): GoalMeasure | undefined {
  for (const measure of all) {
    const change = measure.changeOf(from, to);
    if (change > 0) return undefined;
    if (change < 0 && measure.isWorthAStop(from, to)) return measure;
  }
  return undefined;
}
