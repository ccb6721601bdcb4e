/**
 * The ledger is one JSON value in Consul KV. It records which Nomad clients the placement leader is changing, and its
 * recent actions. The leader writes it with check-and-set before each call to Nomad, so that any later leader can
 * finish or undo the action. Times are Unix milliseconds. Sentences are stored only to be shown, and no decision reads them.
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
import { type Fields, flag, RecordError, type RecordOf, stringEnum } from "../../base/fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { groupBy, groupByKey } from "../../base/group-by.js";
import { ledgerKey } from "../placement/leader/ledger-key.js";
import { decodeHandOver, decodeMove, decodeMoveAction, decodeRefusal } from "./ledger-sentences.js";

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
  /** True if the client becomes eligible only because the leader shuts down. */
  isHandOver: optional(flag),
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

/** The name of a row in planner/goals.ts. Release 0.13 stored none, nor did 0.15 for a move off an ineligible node. */
const goal = lenient(text);

/** Says which allocation a move stops, and when the move began. */
const stopFields = {
  node: text,
  namespace: text,
  jobId: text,
  group: text,
  allocationId: text,
  atMs: count,
};

/** Describes an allocation that is being moved off its node. */
export type StoredMove = RecordOf<typeof moveFields>;
const moveFields = {
  ...stopFields,
  /** True once Nomad shows the allocation as stopped. */
  isStopped: flag,
  /** The time at which the leader first saw that the allocation's tasks had ended. */
  endedAtMs: optional(count),
  /** True while the allocation's end is long overdue. */
  isLingering: optional(flag),
  /** True if the allocation leaves because IBRL has made its node ineligible. That node's own action says why. */
  wasIneligible: optional(flag),
  /** A sentence that says why it moves otherwise. A leader of release 0.16 reads its absence as `wasIneligible`. */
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
  phase:
    | "marked" // The allocation is out of Consul's rotation, and waits for its stop.
    | "stopping" // Nomad is to stop it and to place a replacement. One move at most has this phase.
    | "replacing"; // The move waits for a healthy replacement, and lets other jobs go ahead.
}
const moveIn = (phase: AllocationMove["phase"]) =>
  mapped(decoded(moveFields, decodeMove), (move): AllocationMove => ({ ...move, phase }));

/** Describes a group's last move for some goals, and counts those before it (planner/attempts.ts). */
export type Attempt = RecordOf<typeof attemptFields>;
const attemptFields = {
  namespace: text,
  jobId: text,
  jobVersion: count,
  group: text,
  rulesHash: text,
  goal: text,
  atMs: count,
  allocationId: text,
  /** The ID and the rank of the client that the allocation left. */
  clientId: text,
  rank: count,
  /** True if IBRL had made that client ineligible, so that the group's policy had no part in the move. */
  wasIneligible: optional(flag),
  /** The ID of one of the clients for which it was stopped. */
  target: text,
  /** The ID that the policy's service had (ranks/target-moves.ts). */
  serviceId: optional(text),
  /** A move is `void` if it was not made, or if other changes hide its result. */
  result: stringEnum(["open", "gain", "miss", "void"] as const),
  /** The group's misses, among which an open move counts. */
  misses: count,
  missedAtMs: optional(count),
  /** The name of the allocation of each move since the last gain that lasted. */
  moved: arrayOrEmpty(text),
  /** A replacement has failed. */
  hasFailed: optional(flag),
  /** Before the move, this many of the group's allocations ran on clients that would not have been a gain. */
  shortOfGoal: count,
  /** The most clients that would have been one at any move, up to the group's count. */
  choices: count,
  /** The poor clients that an allocation left, or that Nomad chose, in a recent miss from one to another. */
  poorClients: arrayOrEmpty(object({ id: text, atMs: count })),
};

/** How a move in the history has fared. It has no outcome in a dry run, or if its job or group no longer needs a replacement. */
const OUTCOMES = [
  "moving", // The replacement is not healthy yet.
  "done", // The replacement is healthy, and is where the goal wanted it.
  "missed", // The replacement is healthy, but Nomad placed it where it does not serve the goal.
  "failed", // The replacement crashed, or was not healthy in time.
] as const;

/** The fields of an action that the commands and the API list. */
const listedFields = {
  atMs: count,
  node: text,
  /** One of `ineligible`, `eligible`, `left-to-operator`, `moved` or `followed`. Later releases can add more. */
  what: text,
  /** A sentence that tells the operator why the action was taken. */
  reason: string,
  isDryRun: flag,
  /** The allocation that was moved. */
  allocationId: optional(text),
  /** Only moves have the remaining fields. Releases up to 0.14 did not store them. */
  namespace: optional(text),
  jobId: optional(text),
  group: optional(text),
  goal,
  /** The node of the replacement. */
  destination: optional(text),
  outcome: lenient(stringEnum(OUTCOMES)),
};

/** An action is one entry in the history of eligibility changes and moves, which is kept for the operator. */
export type LedgerAction = RecordOf<typeof actionFields>;
const actionFields = {
  ...listedFields,
  isHandOver: entryFields.isHandOver,
  /** The node of a move's first replacement. */
  landedOn: optional(text),
  /** The words for a move that has no `goal`. */
  cause: optional(text),
};
const storedAction = decoded(actionFields, (one) => (isMove(one) ? decodeMoveAction(one) : decodeHandOver(one)));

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

/** Allocations with the same reason are stored as one entry. */
const sharedStayFields = {
  allocationId: text,
  others: optional(arrayOrEmpty(text)),
  goal,
  code: optional(text),
  reason: string,
  /** The end of the wait, if the reason names one. */
  untilMs: optional(count),
};

/** Holds the state of the jobs that follow their ranks or are rebalanced. */
export type Following = RecordOf<typeof followingFields>;
const followingFields = {
  /** Release 0.14 stored `attempts` and `rebalancing` instead. They have other shapes, and are ignored. */
  groupAttempts: optional(arrayOrEmpty(object(attemptFields))),
  /** Each entry tells `cluster explain` why an allocation has not moved to a better node. */
  stays: mapped(arrayOrEmpty(object(sharedStayFields)), (shared) =>
    shared.flatMap(({ others = [], ...stay }) => [stay, ...others.map((allocationId) => ({ ...stay, allocationId }))]),
  ),
  /** A list of its own, so that dry runs cannot push the actions out. */
  dryRuns: optional(arrayOrEmpty(object(dryRunFields))),
};

/** The leader declines to make a bad node ineligible (`stays-eligible`), or to move an allocation off it (`stays`). */
export type Refusal = RecordOf<typeof refusalFields>;
const refusalFields = {
  ...listedFields,
  /** The first eight characters of the ID of the allocation that stays. */
  shortId: optional(text),
  /** The code of the reason. Releases up to 0.16 store none. */
  code: optional(text),
  /** Absent while the reason holds. */
  untilMs: optional(count),
};

type Failure = RecordOf<typeof failureFields>;
const failureFields = { atMs: count, jobId: text };

/** A failed replacement for which optional moves wait (moves/repairs.ts). It outlasts its move. */
export type Repair = RecordOf<typeof repairFields>;
const repairFields = {
  ...stopFields,
  served: optional(object(servedFields)),
  failedAtMs: count,
  /** The job's version when the leader first read it after the failure. */
  jobVersion: optional(count),
  /** The jobs whose optional moves wait. */
  holds: stringEnum(["all", "job", "none"] as const),
};

export interface Ledger {
  notes: readonly LedgerEntry[];
  /** The moves that have not ended, the oldest first. A group has one at most. */
  moves: readonly AllocationMove[];
  /** The leader last noticed a failed replacement at this time, in this job, after an urgent move. */
  lastFailure?: Failure | undefined;
  /** The same after an optional move. */
  lastOptionalFailure?: Failure | undefined;
  /** The oldest comes first. */
  repairs?: readonly Repair[] | undefined;
  /** The replacement of an optional move last became healthy at this time. */
  optionalServedAtMs?: number | undefined;
  /** The oldest action comes first. */
  actions: readonly LedgerAction[];
  /** Refusals have their own list, so that many of them cannot push the actions out. */
  refusals?: readonly Refusal[] | undefined;
  following?: Following | undefined;
}

/** A call to Nomad that shows no effect after this time is assumed to be lost. */
export const CALL_LOST_AFTER_MS = 60_000;
/** The ledger keeps this many present refusals, and as many past ones. */
const MAX_REFUSALS = 50;
/** Consul allows 512 KiB for the whole ledger. */
const MAX_STAYS_BYTES = 150_000;
const LEDGER_VERSION = 1;

const storedLedger = object({
  version: checked(String(LEDGER_VERSION), (version) => version === LEDGER_VERSION),
  notes: arrayOrEmpty(decoded(entryFields, decodeHandOver)),
  // Each phase has a field of its own, which is what leaders of release 0.16 read.
  marked: arrayOrEmpty(moveIn("marked")),
  move: optional(moveIn("stopping")),
  replacing: arrayOrEmpty(moveIn("replacing")),
  lastFailure: optional(object(failureFields)),
  lastOptionalFailure: optional(object(failureFields)),
  repairs: optional(arrayOrEmpty(object(repairFields))),
  optionalServedAtMs: optional(count),
  actions: arrayOrEmpty(storedAction),
  refusals: optional(arrayOrEmpty(decoded(refusalFields, decodeRefusal))),
  following: optional(object(followingFields)),
});

/**
 * Declares an object whose missing fields `decode` takes from its sentences. The fields keep the table's order, because the
 * leader compares the encoded ledgers to skip a write.
 */
function decoded<F extends Fields>(fields: F, decode: (stored: RecordOf<F>) => Partial<RecordOf<F>>) {
  return mapped(object(fields), (stored): RecordOf<F> => ({ ...stored, ...decode(stored), ...stored }));
}

export class LedgerError extends Error {
  override readonly name = "LedgerError";
  readonly code = "invalid-ledger";
  readonly transient = false;
}

export function inPhase({ moves }: Pick<Ledger, "moves">, phase: AllocationMove["phase"]): AllocationMove[] {
  return moves.filter((move) => move.phase === phase);
}

export function isMove({ what }: { what: string }): boolean {
  return what === "moved" || what === "followed";
}

/**
 * Ends the ledger's refusals that are not among the `present` ones, and adds those that are new. A refusal lasts as long as
 * its code does, and takes the present words.
 */
export function withRefusals(ledger: Ledger, present: readonly Refusal[], nowMs: number): Ledger {
  const keyOf = ({ node, what, shortId, isDryRun }: Refusal) => JSON.stringify([node, what, shortId, isDryRun]);
  const added = new Map(present.map((one) => [keyOf(one), one]));
  const known = (ledger.refusals ?? []).map((one) => {
    if (one.untilMs !== undefined) return one;
    const now = added.get(keyOf(one));
    if (now === undefined || (one.code ?? now.code) !== now.code) return { ...one, untilMs: nowMs };
    added.delete(keyOf(one));
    return { ...one, ...omitUndefined({ code: now.code }), reason: now.reason };
  });
  const ended = known.filter(({ untilMs }) => untilMs !== undefined).slice(-MAX_REFUSALS);
  const lasting = [...known.filter(({ untilMs }) => untilMs === undefined), ...added.values()].slice(0, MAX_REFUSALS);
  return ended.length + lasting.length === 0 ? ledger : { ...ledger, refusals: [...ended, ...lasting] };
}

/** Returns what the leader did and what it declined to do, and the `others`, the oldest first. */
export function actionsOf({ actions, refusals = [] }: Ledger, others: readonly LedgerAction[] = []): LedgerAction[] {
  const { read } = object(listedFields);
  return [...actions, ...refusals, ...others].map((one) => omitUndefined(read(one))).sort((a, b) => a.atMs - b.atMs);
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
  if (entry === null) return { ledger: { notes: [], moves: [], actions: [] }, index: "0" };
  return { ledger: parseLedger(key, entry.value), index: entry.modifyIndex };
}

/** Throws LedgerError if the value is not a valid ledger. */
export function parseLedger(key: string, value: Uint8Array): Ledger {
  try {
    const stored = storedLedger.read(JSON.parse(Buffer.from(value).toString("utf8")));
    const { version: _, marked, move, replacing, ...ledger } = stored;
    return { ...ledger, moves: [replacing, move ?? [], marked].flat() };
  } catch (error) {
    const problem = error instanceof RecordError ? error.message : "it is not JSON";
    throw new LedgerError(
      `The Consul key ${key} is not valid: ${problem}. Delete it, and check \`nomad node status\` for ineligible nodes.`,
    );
  }
}

export function encodeLedger(ledger: Ledger): string {
  const { notes, moves, lastFailure, lastOptionalFailure, actions, refusals, following } = ledger;
  const byPhase = groupByKey(moves, ({ phase }) => phase);
  const stored = (phase: AllocationMove["phase"]) => byPhase.get(phase)?.map((one) => ({ ...one, phase: undefined }));
  return JSON.stringify({
    version: LEDGER_VERSION,
    notes,
    move: stored("stopping")?.[0],
    marked: stored("marked"),
    replacing: stored("replacing"),
    lastFailure,
    lastOptionalFailure,
    repairs: ledger.repairs,
    optionalServedAtMs: ledger.optionalServedAtMs,
    actions,
    refusals,
    following: following && { ...following, stays: sharedStays(following.stays) },
  });
}

/** Leaves out the last reasons if all of them would take too much space. */
function sharedStays(stays: Following["stays"]): RecordOf<typeof sharedStayFields>[] {
  let bytes = 0;
  return groupBy(stays, ({ goal: name, reason }) => `${name} ${reason}`)
    .map(([first, ...more]) => (more.length === 0 ? first : { ...first, others: more.map((one) => one.allocationId) }))
    .filter((entry) => (bytes += Buffer.byteLength(JSON.stringify(entry))) <= MAX_STAYS_BYTES);
}
