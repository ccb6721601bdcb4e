/**
 * Declares what the leader says about itself in the value of its lock. A controller signs no record and Prometheus does
 * not scrape it, so commands and the watchdog read this report.
 */
import { NO_SELECTION, type Selection, selectionField } from "../../../agents/nomad/steering/selection.js";
import * as json from "../../../base/json/json-fields.js";
import { MAX_DOWN_WORKLOADS } from "../../../beacon/records/codecs/state-codec.js";

/**
 * Counts the workloads that should move but cannot, by state. In `may-live`, the old allocation might still be running.
 * That state and `moved-too-often` need an operator.
 */
export type StuckCounts = Readonly<Record<"moved-too-often" | "may-live" | "no-node", number>>;

export interface NamespacePermission {
  name: string;
  /** Nomad's error, if the leader may not move the namespace's jobs. */
  refusal?: string | undefined;
  /** The capability that the token lacks. */
  permission?: string | undefined;
}

export interface MoveCount {
  goal: string;
  outcome: string;
  count: number;
}

export interface LeaderReport {
  /** The leader runs on this Consul node. */
  host?: string | undefined;
  /** Present if the leader is a Nomad task. */
  allocationId?: string | undefined;
  /** The leader obeys the pause that ends at this Unix time. */
  pausedUntilMs?: number | undefined;
  down?: readonly { id: string; name: string; reason: string; sinceMs: number }[] | undefined;
  stuck?: StuckCounts | undefined;
  /** The number of allocations that stay for each reason. */
  staying?: readonly { reason: string; count: number }[] | undefined;
  /** The number of moves that have ended under this leader. */
  moves?: readonly MoveCount[] | undefined;
  /** The tested namespaces, among those with jobs that follow their ranks. */
  namespaces?: readonly NamespacePermission[] | undefined;
  /** The jobs that the leader rebalances without a key. */
  selection?: Selection | undefined;
  /** True if the leader's token may take an instance out of Consul's rotation before a stop. */
  mayMark?: boolean | undefined;
}

/** Each entry of `staying` and `moves` becomes a series of a metric. */
const MAX_SERIES = 100;

const downWorkload = json.object({ id: json.string, name: json.string, reason: json.string, sinceMs: json.time });
const leaderReport = json.object({
  host: json.textOrAbsent,
  allocationId: json.textOrAbsent,
  pausedUntilMs: json.lenient(json.time),
  down: json.lenient(json.array(downWorkload, MAX_DOWN_WORKLOADS)),
  stuck: json.lenient(json.object({ "moved-too-often": json.count, "may-live": json.count, "no-node": json.count })),
  staying: json.lenient(json.array(json.object({ reason: json.text, count: json.count }), MAX_SERIES)),
  moves: json.lenient(json.array(json.object({ goal: json.text, outcome: json.text, count: json.count }), MAX_SERIES)),
  namespaces: json.lenient(
    json.array(json.object({ name: json.text, refusal: json.textOrAbsent, permission: json.textOrAbsent })),
  ),
  selection: json.lenient(selectionField),
  mayMark: json.lenient(json.boolean),
});

/** The lock is not signed, and can hold anything. An invalid field is left out. */
export function parseLeaderReport(lockValue: Uint8Array | undefined): LeaderReport {
  return json.parse(lockValue, leaderReport) ?? {};
}

/** Returns the selection that is in force. Nothing is selected without a leader. */
export function parseSelection(lockValue: Uint8Array | undefined): Selection {
  return parseLeaderReport(lockValue).selection ?? NO_SELECTION;
}
