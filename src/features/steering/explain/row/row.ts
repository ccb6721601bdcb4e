/**
 * Gives a task group its row in the table of jobs, as codes: its places, its balance, its nearness, and what IBRL does
 * about it. `cluster explain` and the web UI show these rows in the words of words.ts. It does no I/O.
 */
import { DRY_RUN, type MoveMode } from "../../../../agents/nomad/steering/move-keys.js";
import { groupByKey } from "../../../../base/group-by.js";
import { compareNames } from "../../../../base/text/natural-order.js";
import { classOf } from "../../moves/stay-reason.js";
import { NEARNESS_TEXTS } from "../../planner/jobs/nearness.js";

/** The codes are in the JSON of `cluster explain`, so each keeps its name. */
export type Balance =
  | "even" // The group has a spread, and meets it.
  | "uneven" // It does not meet a spread, and a move would help.
  | "crowded" // One client runs half of it, while an equally good one runs none.
  | "conflict" // A move toward one of its spreads would go against another.
  | "restricted" // Its affinities, constraints or ranks are against every move toward its spread.
  | "missing-label" // Its clients lack the attribute of a spread.
  | "nowhere-to-spread" // No client that takes work is in the place where a spread wants allocations.
  | "one-zone" // It has no spread, and runs in one of several zones.
  | "no-spread"
  | "incomplete" // Fewer or more allocations run than its count.
  | "deploying"
  | "unknown";

/** A zone, a node, or another value of a spread's attribute. */
export interface Place {
  name: string;
  count: number;
}

export interface Nearness {
  /** `target` counts the allocations in the zone of the policy's target, and `best` those on its best nodes. */
  to: "target" | "best";
  /** Null if it is unknown. */
  count: number | null;
  total: number;
}

export interface Reason {
  /** A code of moves/stay-reason.ts, or one that reasons.ts adds. */
  code: string;
  /** Sentences with the details and the remedy. */
  text: string;
}

export interface MoveState {
  code: "idle" | "due" | "moving" | "waiting" | "paused" | "dry-run" | "blocked" | "not-selected" | "off" | "unknown";
  /** Present if the group is due, waiting or blocked, or if the selection skips it. */
  reason?: Reason;
  /** The earliest time of a move that is due. Absent if its reason names none. */
  atMs?: number;
  /** Present if the group is blocked, but needs no move at present. */
  isInPlace?: true;
}

export interface GroupRow {
  /** The places that the group uses or may use, by name. */
  places: readonly Place[];
  /** Null for a group of one, and for a job that is not a service. */
  balance: Balance | null;
  /** Null without a policy. */
  nearness: Nearness | null;
  /** Null if IBRL is not installed, or cannot be reached. */
  state: MoveState | null;
}

export interface MoveFacts {
  /** How the group follows the ranks or is rebalanced. Undefined if it does neither. */
  mode: MoveMode | undefined;
  /** True if a key or an exception keeps the group out. */
  isTurnedOff?: boolean;
  /** What keeps the group in place until a person acts, such as its job file. */
  obstacle?: Reason | undefined;
  /** What a move would have to wait for, such as a deployment. */
  hold?: Reason | undefined;
  /** Why too few allocations are near, as far as that shows without the leader's reasons. */
  away?: Reason | undefined;
  /** False if the group has a policy, and some allocations might be better off elsewhere. */
  isNear?: boolean;
  /** Present while the replacement of a moved allocation has failed. */
  failure?: Reason | undefined;
  /** The leader's reasons for the group's allocations. */
  stays: readonly { code?: string | undefined; reason: string; untilMs?: number | undefined }[];
  isMoving: boolean;
  isPaused: boolean;
  balance: Balance | null;
}

/** With these reasons, only time has to pass. */
const COUNTDOWNS = new Set(["waiting", "waiting-to-spread", "waiting-to-rebalance", "rebalancing-missed"]);
/** These reasons get a time once their cause has ended, and are countdowns from then on. */
const AFTERMATHS = new Set(["draining", "network-fault"]);

const IN_DOUBT: readonly (Balance | null)[] = ["unknown", "incomplete"];

export const NOT_PLANNED: Reason = { code: "not-planned", text: NEARNESS_TEXTS["not-planned"] };

export function moveStateOf(facts: MoveFacts): MoveState {
  const { mode, hold, away, failure, balance } = facts;
  if (failure !== undefined) return { code: "blocked", reason: failure };
  if (facts.isMoving) return { code: "moving" };
  if (mode === undefined) return { code: facts.isTurnedOff ? "off" : "not-selected" };
  const stays = facts.stays
    .map(({ code = "unknown", reason, untilMs }) => ({ reason: { code, text: reason }, untilMs }))
    .filter(({ reason }) => classOf(reason.code) !== "wellPlaced")
    .sort((a, b) => (a.untilMs ?? Number.MAX_VALUE) - (b.untilMs ?? Number.MAX_VALUE));
  const obstacle = facts.obstacle ?? stays.find(({ reason }) => classOf(reason.code) !== "transient")?.reason;
  const isInPlace =
    stays.length === 0 && facts.isNear !== false && !IN_DOUBT.includes(balance) && !wouldGainFromMove(balance);
  if (obstacle !== undefined) return { code: "blocked", reason: obstacle, ...(isInPlace && { isInPlace }) };
  if (mode === DRY_RUN) return { code: "dry-run" };
  if (facts.isPaused) return { code: "paused" };
  if (stays.some(({ reason }) => reason.code === "moving")) return { code: "moving" };
  const isCountdown = ({ reason: { code }, untilMs }: (typeof stays)[number]) =>
    COUNTDOWNS.has(code) || (AFTERMATHS.has(code) && untilMs !== undefined);
  const due = hold ? undefined : stays.find(isCountdown);
  if (due) return { code: "due", reason: due.reason, ...(due.untilMs !== undefined && { atMs: due.untilMs }) };
  const reason = hold ?? stays[0]?.reason ?? away ?? (wouldGainFromMove(balance) ? NOT_PLANNED : undefined);
  return reason === undefined ? { code: "idle" } : { code: "waiting", reason };
}

export function wouldGainFromMove(balance: Balance | null): boolean {
  return balance === "uneven" || balance === "crowded";
}

/** `used` has the place of each allocation, and `usable` that of each client that the group may use. */
export function placesOf(used: readonly string[], usable: readonly string[] = []): Place[] {
  const byName = groupByKey(used, (name) => name);
  return [...new Set([...used, ...usable])]
    .sort(compareNames)
    .map((name) => ({ name, count: byName.get(name)?.length ?? 0 }));
}

/** Returns the row's position in a table. The rows that need a person have the lowest numbers. */
export function urgencyOf({ balance, state }: Pick<GroupRow, "balance" | "state">): number {
  const isUneven = wouldGainFromMove(balance);
  if (state?.reason?.code === "move-failed") return -1;
  if (state?.code === "blocked" && !state.isInPlace) return isUneven ? 0 : 1;
  // A pause is the state of every group, so it says nothing about an even one.
  const isInHand = ["due", "moving", "waiting"].includes(state?.code ?? "") || (state?.code === "paused" && isUneven);
  if (isUneven && !isInHand && state?.code !== "off") return 2;
  if (FLAWED.includes(balance) || (balance === "incomplete" && !isInHand)) return 3;
  if (isInHand) return 4;
  if (state?.isInPlace) return 5;
  return balance === "even" || state?.code === "idle" ? 6 : 7;
}

/** Only a change of the job file or of the clients evens these groups out. */
const FLAWED: readonly (Balance | null)[] = ["missing-label", "conflict", "nowhere-to-spread", "one-zone"];
