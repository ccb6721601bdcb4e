/**
 * The ledger is one JSON value in Consul KV. It records which Nomad clients the placement leader is changing, and its
 * recent actions. The leader writes it with check-and-set before each call to Nomad, so that any later leader can
 * finish or undo the action. Times are Unix milliseconds.
 */
import type { CallOptions, ConsulApi } from "../../agents/consul/api.js";
import {
  arrayOrEmpty,
  checked,
  count,
  lenient,
  mapped,
  object,
  optional,
  string,
  text,
} from "../../base/json/json-fields.js";
import { flag, RecordError, type RecordOf, stringEnum } from "../../base/fields.js";
import { ledgerKey } from "../placement/leader/ledger-key.js";

const ENTRY_PHASES = [
  "disabling", // The leader is about to make the client ineligible, or has not seen the result yet.
  "ineligible", // The client is ineligible because of IBRL.
  "enabling", // The leader is about to make the client eligible again, or has not seen the result yet.
  "operator", // An operator has taken over. IBRL leaves the client alone until the fault is over.
] as const;

/** An entry tracks one node whose Nomad eligibility the placement leader is changing or has changed. */
export type LedgerEntry = RecordOf<typeof entryFields>;
const entryFields = {
  node: text,
  clientId: text,
  phase: stringEnum(ENTRY_PHASES),
  /** The current phase began at this time. */
  atMs: count,
  /** A sentence that tells the operator why the phase began. */
  reason: string,
  /**
   * `clientIndex` and `lastDrain` are the client's values before IBRL changed it. A difference shows that an operator
   * has changed or drained the client since.
   */
  clientIndex: count,
  lastDrain: string,
  isDryRun: flag,
};

/** How well an allocation served just before its stop. The levels are those of health/health.ts. */
export type Served = RecordOf<typeof servedFields>;
export const servedFields = {
  jobVersion: count,
  instances: arrayOrEmpty(object({ key: string, service: string, level: count })),
};

/** What a move of the planner is for, the most important first. planner/goals.ts measures them. */
export const GOALS = [
  "faulty", // No allocation runs on a poor or refused client.
  "near", // At least half of the group runs in the target's zone.
  "far", // At most three quarters do.
  "rank", // Each allocation has the best rank that its affinities tell apart.
  "spread", // The group is spread out as its own spread blocks ask.
  "crowding", // No client runs half of the group while an equally good one runs none.
] as const;
export type Goal = (typeof GOALS)[number];

/** Any other goal evens a group out, which is never urgent. */
export function seeksBetterRank(goal: Goal): boolean {
  return goal === "faulty" || goal === "near" || goal === "rank";
}

export function isRebalancing(goal: Goal | undefined): boolean {
  return goal === "spread" || goal === "crowding";
}

/** A leader of release 0.13 drops the field, and a later one might have other goals. */
const goal = lenient(stringEnum(GOALS));

/** Describes an allocation that is being moved off its node. */
export type StoredMove = RecordOf<typeof moveFields>;
const moveFields = {
  node: text,
  namespace: text,
  jobId: text,
  group: text,
  allocationId: text,
  atMs: count,
  /** True once Nomad shows the allocation as stopped. */
  isStopped: flag,
  /** The time at which the leader first saw that the allocation's tasks had ended. A leader of release 0.13 drops it. */
  endedAtMs: optional(count),
  /** True while the allocation's end is long overdue. A leader of release 0.13 drops the flag. */
  isLingering: optional(flag),
  /** A sentence that says why the planner moves the allocation. An evacuation has none. */
  rankReason: optional(string),
  goal,
  /** The allocation is its group's only one, so the group is down until the replacement is healthy. */
  isSingle: optional(flag),
  /** The node's network was bad. */
  isOffFaultyNode: optional(flag),
  /** A replacement has failed, and the leader has paused its moves for that. */
  hasFailed: optional(flag),
  /** Absent if it could not be read. Any healthy replacement then suffices. */
  served: optional(object(servedFields)),
};

export interface AllocationMove extends StoredMove {
  /** An evacuation leaves an ineligible node. The kind is derived from `rankReason`, which leaders of all releases keep. */
  kind: "evacuation" | "rank";
}
const storedMove = mapped(object(moveFields), (move): AllocationMove => ({
  ...move,
  kind: move.rankReason === undefined ? "evacuation" : "rank",
}));

/** Describes an allocation's last move toward a better rank, or to the far side, until that has shown a lasting gain. */
export type FollowAttempt = RecordOf<typeof attemptFields>;
const attemptFields = {
  namespace: text,
  jobId: text,
  jobVersion: count,
  group: text,
  allocationId: text,
  allocationName: text,
  /** The rank of the node that the allocation left. */
  rank: count,
  streak: optional(
    object({
      atMs: count,
      rulesHash: text,
      /** The ID of one of the better clients. */
      target: text,
      /** The ID that the policy's service had (ranks/target-moves.ts). */
      serviceId: optional(text),
      /** Before the move, this many allocations of the group had `rank` or a worse one. */
      worseCopies: count,
      /** The most better clients at any move, up to the group's count. */
      betterClients: optional(count),
      /** `moves` counts since the last gain that lasted, and `misses` since the last gain. */
      moves: count,
      misses: count,
      /** A replacement has failed. */
      hasFailed: optional(flag),
      /** The goal was the far side, which counts as the better one here. */
      isOutward: optional(flag),
      /** The IDs of the poor client that the allocation left, and of the poor one that Nomad chose. */
      missedOn: optional(arrayOrEmpty(text)),
    }),
  ),
};

/** Describes how a group's rebalancing has fared (planner/rebalance/misses.ts). */
export type Rebalancing = RecordOf<typeof rebalancingFields>;
const rebalancingFields = {
  namespace: text,
  jobId: text,
  group: text,
  rulesHash: text,
  missesAtMs: arrayOrEmpty(count),
  /** The last move and the client that it left, unless it was a miss. */
  lastMove: optional(object({ allocationId: text, clientId: text, goal, atMs: count, hasGained: flag })),
};

/** How a move in the history has fared. */
const OUTCOMES = [
  "moving", // The replacement is not healthy yet.
  "done", // The replacement is healthy, and is where the goal wanted it.
  "missed", // The replacement is healthy, but Nomad placed it where it does not serve the goal.
  "failed", // The replacement crashed, or was not healthy in time.
] as const;

/** An action is one entry in the history of eligibility changes and moves, which is kept for the operator. */
export type LedgerAction = RecordOf<typeof actionFields>;
const actionFields = {
  atMs: count,
  node: text,
  /** One of `ineligible`, `eligible`, `left-to-operator`, `moved` or `followed`. Later releases can add more. */
  what: text,
  /** A sentence that tells the operator why the action was taken. */
  reason: string,
  isDryRun: flag,
  /** The allocation that was moved. */
  allocationId: optional(text),
  /** Only moves have the remaining fields, and a leader of release 0.14 drops them. An evacuation has no goal. */
  namespace: optional(text),
  jobId: optional(text),
  group: optional(text),
  goal,
  /** The node of the replacement. */
  destination: optional(text),
  outcome: lenient(stringEnum(OUTCOMES)),
};

/** The first move that a group in a dry run would have made after a change of the ranks (planner/dry-run.ts). */
export type DryRunRecord = RecordOf<typeof dryRunFields>;
const dryRunFields = {
  ...actionFields,
  namespace: text,
  jobId: text,
  /** The ID that the policy's target had (ranks/target-moves.ts). */
  targetId: optional(text),
  /** The group's allocations that have been waiting to move since then. */
  waiting: arrayOrEmpty(text),
};

/** Holds the state of the jobs that follow their ranks or are rebalanced. */
export type Following = RecordOf<typeof followingFields>;
const followingFields = {
  attempts: arrayOrEmpty(object(attemptFields)),
  /** Each entry tells `cluster explain` why an allocation has not moved to a better node. */
  stays: arrayOrEmpty(object({ allocationId: text, goal, code: optional(text), reason: string })),
  /** A list of its own, so that dry runs cannot push the actions out. */
  dryRuns: optional(arrayOrEmpty(object(dryRunFields))),
  /** A leader of release 0.13 drops this list. It would take an attempt for a move toward a better rank. */
  rebalancing: optional(arrayOrEmpty(object(rebalancingFields))),
};

/** The leader declines to make a bad node ineligible (`stays-eligible`), or to move an allocation off it (`stays`). */
export interface Refusal extends LedgerAction {
  /** Absent while the reason holds. */
  untilMs?: number;
}

export interface Ledger {
  notes: readonly LedgerEntry[];
  /** One allocation at a time is stopped and placed anew, so that each plan sees the previous placement. */
  move?: AllocationMove | undefined;
  /** The moves whose allocations are out of Consul's rotation, and wait for their stops. A leader of release 0.14 drops them. */
  marked?: readonly AllocationMove[] | undefined;
  /** The moves that only wait for a healthy replacement. */
  replacing?: readonly AllocationMove[] | undefined;
  /** The leader last noticed a failed replacement at this time, in this job. */
  lastFailure?: { atMs: number; jobId: string } | undefined;
  /** The oldest action comes first. */
  actions: readonly LedgerAction[];
  /** Refusals have their own list, so that many of them cannot push the actions out. */
  refusals?: readonly Refusal[] | undefined;
  following?: Following | undefined;
}

/** A call to Nomad that shows no effect after this time is assumed to be lost. */
export const CALL_LOST_AFTER_MS = 60_000;
const MAX_HISTORY_ACTIONS = 200;
/** The ledger keeps this many present refusals, and as many past ones. */
const MAX_REFUSALS = 50;
const LEDGER_VERSION = 1;

const storedLedger = object({
  version: checked(String(LEDGER_VERSION), (version) => version === LEDGER_VERSION),
  notes: arrayOrEmpty(object(entryFields)),
  move: optional(storedMove),
  marked: optional(arrayOrEmpty(storedMove)),
  replacing: optional(arrayOrEmpty(storedMove)),
  lastFailure: optional(object({ atMs: count, jobId: text })),
  actions: arrayOrEmpty(object(actionFields)),
  refusals: optional(arrayOrEmpty(object({ ...actionFields, untilMs: optional(count) }))),
  following: optional(object(followingFields)),
});

export class LedgerError extends Error {
  override readonly name = "LedgerError";
  readonly code = "invalid-ledger";
  readonly transient = false;
}

export function appendToHistory(ledger: Ledger, actions: readonly LedgerAction[]): Ledger {
  return { ...ledger, actions: [...ledger.actions, ...actions].slice(-MAX_HISTORY_ACTIONS) };
}

/** Ends the ledger's refusals that are not among the `present` ones, and adds those that are new. */
export function withRefusals(ledger: Ledger, present: readonly LedgerAction[], nowMs: number): Ledger {
  const keyOf = ({ node, what, reason, isDryRun }: LedgerAction) => JSON.stringify([node, what, reason, isDryRun]);
  const added = new Map(present.map((one) => [keyOf(one), one]));
  const known = (ledger.refusals ?? []).map((one) =>
    one.untilMs !== undefined || added.delete(keyOf(one)) ? one : { ...one, untilMs: nowMs },
  );
  const ended = known.filter(({ untilMs }) => untilMs !== undefined).slice(-MAX_REFUSALS);
  const lasting = [...known.filter(({ untilMs }) => untilMs === undefined), ...added.values()].slice(0, MAX_REFUSALS);
  return ended.length + lasting.length === 0 ? ledger : { ...ledger, refusals: [...ended, ...lasting] };
}

/** Returns what the leader did and what it declined to do, and the `others`, the oldest first. */
export function actionsOf({ actions, refusals = [] }: Ledger, others: readonly LedgerAction[] = []): LedgerAction[] {
  return [...actions, ...refusals, ...others]
    .map(({ atMs, node, what, reason, isDryRun }) => ({ atMs, node, what, reason, isDryRun }))
    .sort((a, b) => a.atMs - b.atMs);
}

/**
 * Returns the ledger and the `index` for the check-and-set of the next write. Rejects with ConsulError or LedgerError.
 */
export async function readLedger(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  options?: CallOptions,
): Promise<{ ledger: Ledger; index: string }> {
  const key = ledgerKey(datacenter);
  const { value: entry } = await consul.kvGet(key, options);
  if (entry === null) return { ledger: { notes: [], actions: [] }, index: "0" };
  return { ledger: parseLedger(key, entry.value), index: entry.modifyIndex };
}

/** Throws LedgerError if the value is not a valid ledger. */
export function parseLedger(key: string, value: Uint8Array): Ledger {
  try {
    const { version: _, ...ledger } = storedLedger.read(JSON.parse(Buffer.from(value).toString("utf8")));
    return ledger;
  } catch (error) {
    const problem = error instanceof RecordError ? error.message : "it is not JSON";
    throw new LedgerError(
      `The Consul key ${key} is not valid: ${problem}. Delete it, and check \`nomad node status\` for ineligible nodes.`,
    );
  }
}

export function encodeLedger({
  notes,
  move,
  marked,
  replacing,
  lastFailure,
  actions,
  refusals,
  following,
}: Ledger): string {
  return JSON.stringify({
    version: LEDGER_VERSION,
    notes,
    move,
    marked,
    replacing,
    lastFailure,
    actions,
    refusals,
    following,
  });
}
