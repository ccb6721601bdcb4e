/**
 * Says whether a group runs as near to its target as its blocks ask. The planner's silence does not show that, because
 * the planner also has no move while the ranks tie, or while no near client takes work. It does no I/O.
 */
import type { StayReason } from "../../moves/stay-reason.js";
import { surplusOn } from "./rendered-blocks.js";

export interface Member {
  isNear: boolean;
  /** True if the client has rank 5, or none. */
  isUnranked: boolean;
  /** The code of the leader's reason to leave the allocation where it is. */
  stayCode: string | null | undefined;
}

export interface GroupNearness {
  count: number;
  hasSideSpread: boolean;
  members: readonly Member[];
  /** True if a near client with a good rank takes work. */
  hasNearClient: boolean;
}

/** With these reasons, the job's own blocks want the allocation where it is. */
const ASKED_BY_BLOCKS = new Set<Member["stayCode"]>([
  "small-gain",
  "better-nodes-taken",
  "own-rules",
  "ranks-not-preferred",
] satisfies StayReason["code"][]);

export const NEARNESS_TEXTS = {
  "group-incomplete": "The group does not run as many allocations as its count.",
  "no-near-client": "No healthy client near the database can take the group's allocations.",
  "unranked-node":
    "An allocation runs on a client with rank 5 (no data), which IBRL counts neither as near nor as far. " +
    "The group follows once that client has a rank again. `hypercore cluster explain JOB` says why it has none.",
  "not-planned": "The placement leader has planned no move so far.",
};

/** Returns undefined if the group is where its blocks ask. Any reason of the leader says more than the returned one. */
export function reasonNotNear({ count, hasSideSpread, members, hasNearClient }: GroupNearness) {
  const away = members.filter(({ isNear, stayCode }) => !isNear && !ASKED_BY_BLOCKS.has(stayCode));
  const isTooMany = (absent: number) => (hasSideSpread ? surplusOn("far", absent, count) : absent) > 0;
  if (!isTooMany(count - members.length + away.length)) return undefined;
  const reason = (code: keyof typeof NEARNESS_TEXTS) => ({ code, text: NEARNESS_TEXTS[code] });
  if (!hasNearClient) return reason("no-near-client");
  if (!isTooMany(away.length)) return reason("group-incomplete");
  return reason(away.some(({ isUnranked }) => isUnranked) ? "unranked-node" : "not-planned");
}
