/** Declares the fields of a node's state in which the watchdog reports on IBRL itself (features/watchdog/). */
import { flag, int, list, MAX_U32, message, nonEmpty, optional, type RecordOf, text, time } from "../fields.js";

export const MAX_NAMED_CLIENTS = 3;
export const MAX_EVICTING_JOBS = 5;

/** The list has the first names of `count` clients. */
const clientsFields = { count: int(MAX_U32, 1), first: list(text, MAX_NAMED_CLIENTS) };

const leaderProblemFields = {
  /** The Consul node on which the controller or the placer runs. */
  host: text,
  isController: flag,
  /** The flag is true if Nomad refuses the token, and false if Nomad does not answer. */
  isRefused: flag,
  error: text,
};
export interface LeaderProblem extends RecordOf<typeof leaderProblemFields> {}

/** `job` is empty if Nomad no longer has the evicting allocation, or does not let the sidecar read it. */
const evictionFields = { job: text, ...clientsFields };
export interface Eviction extends RecordOf<typeof evictionFields> {}

export const watchdogFields = {
  /** There are ranks in Nomad, and this node has found no placement leader since this time. */
  leaderlessSinceMs: optional(time),
  /** A controller or a placer has stored this reason why it cannot lead. */
  leaderProblem: optional(message(leaderProblemFields)),
  /** These clients get no sidecar until `hypercore install` runs again. */
  newClients: optional(message(clientsFields)),
  /** Nomad has evicted the sidecars of these clients. The list has one entry for each evicting job. */
  evictions: nonEmpty(list(message(evictionFields), MAX_EVICTING_JOBS)),
  /** An operator has paused the moves. */
  pause: optional(message({ untilMs: time, isConfirmed: flag })),
};
export interface WatchdogState extends RecordOf<typeof watchdogFields> {}
