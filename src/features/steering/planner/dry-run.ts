/**
 * Keeps the records of the groups in a dry run. Nothing moves in such a group, so a record also lists
 * the allocations that were waiting to move. They get no further record until the ranks change. It does no I/O.
 */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { AllocationMove, DryRunRecord } from "../ledger.js";
import { actionOf } from "../moves/move-step.js";
import type { StayReason } from "../moves/stay-reason.js";
import { RANK } from "../ranks/rank.js";
import type { Candidate, ObservedJob } from "./candidates.js";
import { rankOf } from "./jobs/movable-groups.js";

/** These limits keep the ledger small. */
const MAX_RECORDS = 200;
const MAX_WAITING = 1_000;

/** A poor rank and an uneven group are new reasons to move, so they have their own keys and get a new record. */
function keyOf({ allocation, rank, goal }: Candidate): string {
  if (goal.urgency === "rebalancing") return `${allocation.id}/uneven`;
  return `${allocation.id}${rank >= RANK.poor ? "/poor" : ""}`;
}

/** Returns a reason if the allocation is in a dry run, and needs no record or cannot get one. */
export function reasonNotToRecord(
  movable: Candidate,
  job: JobName,
  records: readonly DryRunRecord[],
): StayReason | undefined {
  if (!movable.isDryRun) return undefined;
  const record = records.findLast((one) => jobKey(one) === jobKey(job) && one.waiting.includes(keyOf(movable)));
  if (record?.allocationId === movable.allocation.id) return { code: "dry-run", atMs: record.atMs };
  if (record !== undefined) return { code: "dry-run-queued" };
  // Dropping a record whose allocations still wait would only make the leader record it again.
  const current = records.filter(({ waiting }) => waiting.length > 0);
  const isFull = current.length >= MAX_RECORDS || current.flatMap(({ waiting }) => waiting).length >= MAX_WAITING;
  return isFull ? { code: "dry-run-full" } : undefined;
}

/** Adds the move that was not begun. `waiting` has the allocations of its group that would move, including its own. */
export function withRecord(
  records: readonly DryRunRecord[],
  move: AllocationMove,
  waiting: readonly Candidate[],
  targetId: string | undefined,
): DryRunRecord[] {
  const { namespace, jobId } = move;
  const dropped = records.length >= MAX_RECORDS ? records.find((one) => one.waiting.length === 0) : undefined;
  return [
    ...records.filter((one) => one !== dropped),
    {
      namespace,
      jobId,
      ...(targetId && { targetId }),
      waiting: [...new Set(waiting.map(keyOf))],
      ...actionOf(move, true),
    },
  ];
}

/**
 * Removes from a record the allocations that have ended, or whose ranks or target have changed. `waiting` has those of the
 * job that would move now. A new leader does not know all ranks at once, so an allocation in doubt is kept.
 */
export function reviewRecord(
  record: DryRunRecord,
  { live, allMovable, clients, targetOf }: ObservedJob,
  waiting: readonly Candidate[],
): DryRunRecord {
  const stillWaits = (key: string) => {
    const allocation = live.find(({ id }) => id === key.split("/")[0]);
    const movable = allMovable.find((one) => one.allocation === allocation);
    if (movable === undefined) return allocation !== undefined;
    const { policy } = movable;
    const target = targetOf(policy);
    if (target === undefined) return true;
    if (target.id !== record.targetId || key.endsWith("/poor") !== movable.rank >= RANK.poor) return false;
    const runsGroup = (id: string) => live.some((one) => one.clientId === id && one.group === movable.allocation.group);
    const isInDoubt = clients.some(
      (one) =>
        (one.isSchedulable && rankOf(one, policy) === undefined) ||
        (one.sides?.has(policy) && !one.confirmedSides?.has(policy) && runsGroup(one.id)),
    );
    return isInDoubt || waiting.some((one) => keyOf(one) === key);
  };
  return { ...record, waiting: record.waiting.filter(stillWaits) };
}
