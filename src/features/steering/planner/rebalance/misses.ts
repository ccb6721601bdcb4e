/**
 * Judges where each rebalancing move has landed, and lets a group rest after misses. Nomad repeats its choice while the
 * clients' loads stay the same, and nothing is lost by waiting. It does no I/O.
 */
import type { Rebalancing } from "../../ledger.js";
import { replacementsOf } from "../../moves/move-progress.js";
import type { StayReason } from "../../moves/stay-reason.js";
import { type Candidate, type ObservedJob, layoutOf } from "../candidates.js";
import { rankOf } from "../jobs/movable-groups.js";
import { hasReached, measuresOf } from "../goals.js";

type LastMove = NonNullable<Rebalancing["lastMove"]>;

const REST_AFTER_MISS_MS = 3_600_000;
const MAX_MISSES = 3;
/** A group rests for this long after its last allowed miss. Fewer misses are forgotten after the same time. */
const LONG_REST_MS = 86_400_000;
/** A replacement that fails within this time is a miss too, because Nomad can reschedule it to where it came from. */
const WATCH_MOVE_FOR_MS = 3_600_000;

/** Returns the group's record with this move. A gain does not undo earlier misses, so that the two cannot alternate. */
export function withMove(
  { allocation, group, client, goal }: Candidate,
  { job, nowMs }: ObservedJob,
  last: Rebalancing | undefined,
): Rebalancing {
  const { namespace, jobId } = job;
  const lastMove = { allocationId: allocation.id, clientId: client.id, goal, atMs: nowMs, hasGained: false };
  return { namespace, jobId, group: allocation.group, rulesHash: group.rulesHash, missesAtMs: [], ...last, lastMove };
}

/** Updates a group's record, and returns undefined if it says nothing about further moves. */
export function reviewRebalancing(record: Rebalancing, observed: ObservedJob): Rebalancing | undefined {
  const { job, nowMs } = observed;
  if (job.groups.get(record.group)?.rulesHash !== record.rulesHash) return undefined;
  const { lastMove, ...rest } = record;
  const missesAtMs = Math.abs(nowMs - (rest.missesAtMs.at(-1) ?? nowMs)) < LONG_REST_MS ? rest.missesAtMs : [];
  const outcome = lastMove && outcomeOf(lastMove, record.group, observed);
  if (outcome === "miss") return { ...rest, missesAtMs: [...missesAtMs, nowMs] };
  if (lastMove === undefined || outcome === "void") return missesAtMs.length > 0 ? { ...rest, missesAtMs } : undefined;
  return { ...rest, missesAtMs, lastMove: { ...lastMove, hasGained: outcome === "gain" } };
}

function outcomeOf(move: LastMove, groupName: string, observed: ObservedJob): "open" | "gain" | "miss" | "void" {
  const { all, clients, nowMs } = observed;
  const { allocationId, goal } = move;
  const stopped = all.find(({ id }) => id === allocationId);
  if (stopped?.isLive || goal === undefined || Math.abs(nowMs - move.atMs) >= WATCH_MOVE_FOR_MS) return "void";
  if (stopped === undefined) return move.hasGained ? "gain" : "miss";
  const replacements = replacementsOf({ allocationId, group: groupName }, all);
  if (replacements.some(({ status }) => status === "failed")) return "miss";
  if (move.hasGained) return "gain";
  const layout = layoutOf(groupName, observed);
  const chosen = replacements.find(({ isLive }) => isLive);
  if (chosen?.clientId === undefined || layout === undefined) return "open";
  const [from, to] = [move.clientId, chosen.clientId].map((id) => clients.find((client) => client.id === id));
  if (from === undefined || to === undefined) return "miss";
  if (rankOf(to, layout.policy) === undefined) return "open";
  const before = { ...layout, used: layout.used.with(layout.used.indexOf(to), from) };
  if (hasReached(goal, measuresOf(before), from, to)) return "gain";
  // If something else, such as a drain, has changed the group too, its layout says nothing about this move.
  const hasNewer = all.some(({ group, createIndex }) => group === groupName && createIndex > chosen.createIndex);
  return hasNewer || layout.used.length < layout.group.count ? "void" : "miss";
}

/** Returns a reason if the group's misses keep it from being rebalanced now. */
export function reasonToRest(record: Rebalancing | undefined, nowMs: number): StayReason | undefined {
  const { missesAtMs = [] } = record ?? {};
  const lastAtMs = missesAtMs.at(-1);
  if (lastAtMs === undefined) return undefined;
  if (missesAtMs.length >= MAX_MISSES)
    return { code: "rebalancing-given-up", moves: missesAtMs.length, untilMs: lastAtMs + LONG_REST_MS };
  const isResting = Math.abs(nowMs - lastAtMs) < REST_AFTER_MISS_MS;
  return isResting ? { code: "rebalancing-missed", untilMs: lastAtMs + REST_AFTER_MISS_MS } : undefined;
}
