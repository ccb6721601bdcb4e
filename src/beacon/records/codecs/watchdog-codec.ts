/** Declares the fields of a node's state in which the watchdog reports on IBRL itself (features/watchdog/). */
import {
  flag,
  int,
  list,
  MAX_U32,
  message,
  nonEmpty,
  optional,
  type RecordOf,
  sanitizeText,
  text,
  time,
  trueOrAbsent,
} from "../../../base/fields.js";

const MAX_NAMES = 3;
/** A reader ignores unknown kinds and causes, but refuses a record with more entries. */
export const MAX_KINDS = 8;
export const MAX_EVICTING_JOBS = 5;

/** The first names of `count` clients, jobs or policies. */
const namesFields = { count: int(MAX_U32, 1), first: list(text, MAX_NAMES) };

export function firstNamesOf(names: readonly string[]): RecordOf<typeof namesFields> {
  // Consul and Nomad allow almost any name, and one that a record cannot hold would stop this node's publishing.
  return { count: names.length, first: names.slice(0, MAX_NAMES).map((name) => sanitizeText(name)) };
}

export const NOTICE_KINDS = [
  "replacement-failed",
  "move-blocked",
  // Users see this as a second `move-blocked`.
  "job-stranded",
  "ranks-frozen",
  "clients-held",
  "clients-waiting",
  "sidecar-missing",
  "sidecar-lost",
  "certificate-expiring",
] as const;
export type NoticeKind = (typeof NOTICE_KINDS)[number];
/** The names in these notices are those of Consul nodes. */
export const NOTICES_OF_CLIENTS: readonly NoticeKind[] = ["clients-waiting", "sidecar-missing", "sidecar-lost"];

/**
 * `sinceMs` and `reason` belong to the first name. The reason can be empty. For a client, it is the ID of the sidecar's
 * allocation. For certificates, `sinceMs` is the first expiry, and the reason has the flags that replace them.
 * For held clients, the names are those of the stuck jobs, and the reason says for each how to release its clients.
 * An early notice is shown, but causes no message yet.
 */
const noticeFields = { kind: text, ...namesFields, sinceMs: time, reason: text, isEarly: trueOrAbsent };
export interface SignedNotice extends RecordOf<typeof noticeFields> {}

const leaderProblemFields = {
  /** The Consul node on which the controller or the placer runs. */
  host: text,
  isController: flag,
  /** True if Nomad refuses the token, and false if Nomad does not answer. */
  isRefused: flag,
  error: text,
};
export interface LeaderProblem extends RecordOf<typeof leaderProblemFields> {}

/** `job` is empty if Nomad no longer has the evicting allocation, or does not let the sidecar read it. */
const evictionFields = { job: text, ...namesFields };
export interface Eviction extends RecordOf<typeof evictionFields> {}

/** The placement leader keeps the client ineligible, Nomad is draining it or has drained it, or none of these. */
export const INELIGIBLE_CAUSES = ["ibrl", "drain", "drained", "other"] as const;
export type IneligibleCause = (typeof INELIGIBLE_CAUSES)[number];

/** `clientId` is the short Nomad ID of the first client. */
const ineligibleFields = { cause: text, ...namesFields, clientId: text };
export interface IneligibleReport extends RecordOf<typeof ineligibleFields> {}

export const watchdogFields = {
  /** Since when this node has found no placement leader, although there are ranks in Nomad. */
  leaderlessSinceMs: optional(time),
  /** The reason that a controller or a placer has stored for why it cannot lead. */
  leaderProblem: optional(message(leaderProblemFields)),
  /** The clients that get no sidecar until `hypercore install` runs again. */
  newClients: optional(message(namesFields)),
  /** Nomad has evicted the sidecars of these clients. The list has one entry for each evicting job. */
  evictions: nonEmpty(list(message(evictionFields), MAX_EVICTING_JOBS)),
  /** An operator has paused the moves. */
  pause: optional(message({ untilMs: time, isConfirmed: flag })),
  /** What needs a person, with one entry for each kind. */
  notices: nonEmpty(list(message(noticeFields), MAX_KINDS)),
  /** These clients have lost their sidecar, and are ineligible in Nomad. The list has one entry for each cause. */
  ineligibleClients: nonEmpty(list(message(ineligibleFields), MAX_KINDS)),
};
export interface WatchdogState extends RecordOf<typeof watchdogFields> {}
