/** Words the cells of a row. No word comes from a job file, except the names of places. */
import { formatUtcTime } from "../../../../base/text/time-text.js";
import type { Balance, MoveState, Nearness, Place } from "./row.js";

export const BALANCE_WORDS: Readonly<Record<Balance, string>> = {
  even: "even",
  uneven: "uneven",
  crowded: "crowded client",
  conflict: "spreads conflict",
  restricted: "held by its rules",
  "missing-label": "spread label missing",
  "nowhere-to-spread": "nowhere to spread",
  "one-zone": "one zone, no spread",
  "no-spread": "no spread",
  incomplete: "incomplete",
  deploying: "deploying",
  unknown: "unknown",
};

/** Returns true if both tables highlight the balance. */
export function isRemarkable(balance: Balance | null): boolean {
  return balance !== null && !["even", "no-spread", "deploying", "unknown"].includes(balance);
}

const STATE_WORDS: Readonly<Record<MoveState["code"], string>> = {
  idle: "nothing to do",
  due: "moves soon",
  moving: "moving",
  waiting: "waits",
  paused: "paused",
  "dry-run": "dry run",
  blocked: "blocked",
  "not-selected": "not selected",
  off: "turned off",
  unknown: "unknown",
};

export interface LabelledState extends MoveState {
  /** The reason in a few words (reasons.ts). */
  reasonLabel: string | undefined;
}

/** Returns true if the group needs a move that waits for a person. */
export function isBlocked(state: MoveState | null): boolean {
  return state?.code === "blocked" && !state.isInPlace;
}

export function stateText({ code, reasonLabel, atMs, isInPlace }: LabelledState, nowMs: number): string {
  if (code === "due")
    return atMs !== undefined && atMs > nowMs ? `moves at ${formatUtcTime(atMs, nowMs)} UTC` : STATE_WORDS.due;
  const words = isInPlace ? "cannot move" : STATE_WORDS[code];
  return words + (reasonLabel === undefined ? "" : `: ${reasonLabel}`);
}

const MAX_NAMED_PLACES = 4;

/** Returns a text such as `zone-a 4, zone-b 0`. Many places are summed up. The web UI has room for a colon as the `separator`. */
export function placesText(places: readonly Place[], separator = " "): string {
  const used = places.filter(({ count }) => count > 0);
  const named = (all: readonly Place[]) => all.map(({ name, count }) => `${name}${separator}${count}`).join(", ");
  if (used.length === 0) return "none running";
  if (places.length <= MAX_NAMED_PLACES) return named(places);
  if (used.length <= 2) return `${named(used)}, ${places.length - used.length} empty`;
  const most = Math.max(...used.map(({ count }) => count));
  const isUniform = used.every(({ count }) => count === most);
  return `${isUniform ? `${most} each` : `up to ${most}`} in ${used.length} of ${places.length} places`;
}

export function nearnessText({ to, count, total }: Nearness): string {
  return count === null ? "unknown" : `${count} of ${total} ${to === "target" ? "near" : "on best"}`;
}
