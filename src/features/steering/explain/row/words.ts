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

/** Any other code reads well with spaces for its hyphens, as `sticky-disk` does. */
const REASON_WORDS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    "not-one-policy": "needs one policy",
    "invalid-min-healthy": "invalid ibrl_min_healthy",
    "no-check": "no health check",
    "no-web-check": "no HTTP or gRPC check",
    "stateful-server": "Vault, Consul or Alertmanager",
    "data-store": "database, queue or cache",
    "data-directory": "keeps files",
    "alloc-index": "uses NOMAD_ALLOC_INDEX",
    "long-kill-timeout": "long kill_timeout",
    "unpinned-image": "no fixed image tag",
    "unpinned-artifact": "no fixed artifact version",
    "unknown-lookup": "might restart others",
    "no-shutdown-delay": "no shutdown_delay",
    "must-not-overlap": "replace = false",
    "per-allocation-volume": "per_alloc volume",
    "single-node-volume": "single-node volume",
    "serves-alone": "no other serves",
    "is-primary": "runs a primary",
    "no-room-on-better-nodes": "no room",
    "no-room-on-far-nodes": "no room",
    "no-room-to-rebalance": "no room",
    "rebalancing-given-up": "too many misses",
    "call-failed": "call to Nomad failed",
    "deployment-blocked": "deployment stuck",
    "restarts-others": "would restart others",
    "restarts-itself": "would restart itself",
    unhealthy: "health",
    deploying: "deployment",
    queued: "its turn",
    draining: "drain",
    "clients-held": "stuck update",
    "template-settling": "other moves",
    "other-moves-first": "other moves",
    "too-many-replacements": "other moves",
    "other-replacement": "other moves",
    "first-move": "other moves",
    "awaits-repair": "failed replacement",
    "retry-backoff": "last move missed",
    "reading-too-old": "slow servers",
    "ibrl-job": "IBRL's own",
    "move-failed": "its move failed",
    "unranked-node": "a client has no rank",
    "no-near-client": "no client near",
    "policy-target": "a policy's database",
    "target-flapping": "database keeps failing over",
    "still-eligible": "leaves once its faulty node is ineligible",
    "not-planned": "no move planned",
    "ranks-mismatch": "ranks do not fit",
  }),
);

export function reasonWords(code: string): string {
  return REASON_WORDS.get(code) ?? code.replaceAll("-", " ");
}

/** Returns true if the group needs a move that waits for a person. */
export function isBlocked(state: MoveState | null): boolean {
  return state?.code === "blocked" && !state.isInPlace;
}

export function stateText({ code, reason, atMs, isInPlace }: MoveState, nowMs: number): string {
  if (code === "due")
    return atMs !== undefined && atMs > nowMs ? `moves at ${formatUtcTime(atMs, nowMs)} UTC` : STATE_WORDS.due;
  const words = isInPlace ? "cannot move" : STATE_WORDS[code];
  return words + (reason === undefined ? "" : `: ${reasonWords(reason.code)}`);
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
