/**
 * Defines an incident: one fault from its beginning to its end, with its returns. Times are Unix milliseconds. The
 * sidecar, the commands and the web page all use this file. Pure.
 */
import type { Finding } from "../diagnosis/findings.js";
import type { FaultLevel } from "../diagnosis/kinds.js";
import type { Fault } from "../diagnosis/summary/faults.js";
import type { Outbox } from "./outbox.js";

/** A fault that returns within this time continues its incident. After it, the incident is settled. */
export const RETURN_WINDOW_MS = 1_800_000;
/** An incident is deleted this long after its end. */
export const KEEP_MS = 30 * 86_400_000;

export const INCIDENT_ID_RULE = /^[0-9a-f]{8}$/;

export interface Incident extends Fault {
  /** The ID has eight hexadecimal digits. */
  id: string;
  /** The finding has the worst level and values that the fault has had. Long lists of nodes are cut short. */
  finding: Finding;
  /** The fault's present level, or its last one. */
  level: FaultLevel;
  sinceMs: number;
  /** Absent while the fault lasts. */
  untilMs?: number;
  /** True if the fault still lasted at `untilMs`, when its links were last probed. */
  isCutShort?: true;
  /** The fault has begun this many times, most recently at `lastSinceMs`. */
  occurrences: number;
  lastSinceMs: number;
  /** Since this time, only a part of the place has had the fault, such as one link of a node. */
  narrowedAtMs?: number;
  /** The fault turned out to be a part of the incident with this ID. Lists leave it out. */
  partOf?: string;
  /** The newest actions in Nomad, oldest first. */
  actions: readonly IncidentAction[];
  /** The outbox is absent until a notification is due. The field has the name under which it is stored. */
  told?: Outbox;
}

/** An entry of the ledger of --nomad-eligibility (features/steering/ledger.ts). */
export interface IncidentAction {
  atMs: number;
  node: string;
  what: string;
  reason: string;
  isDryRun: boolean;
}

export function isNodeOutage({ finding }: Fault): boolean {
  return finding.scope === "host" && finding.kind === "no-answer";
}

/** Returns whether the fault has been over for so long that its incident cannot change any more. */
export function isSettled({ untilMs }: Pick<Incident, "untilMs">, nowMs: number): boolean {
  return untilMs !== undefined && nowMs - untilMs > RETURN_WINDOW_MS;
}
