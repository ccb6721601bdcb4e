/**
 * Defines an incident: one fault from its beginning to its end, with its returns. Times are Unix milliseconds. The
 * sidecar, the commands and the web page all use this file. Pure.
 */
import type { Finding } from "../diagnosis/findings.js";
import type { FaultLevel } from "../diagnosis/kinds.js";
import type { LinkIssue } from "../diagnosis/link-issue.js";
import type { Silence } from "../silence.js";
import type { Told } from "./told.js";

/** A fault that returns within this time continues its incident. After it, the incident is settled. */
export const RETURN_WINDOW_MS = 1_800_000;
/** An incident is deleted this long after its end. */
export const KEEP_MS = 30 * 86_400_000;

export const INCIDENT_ID_RULE = /^[0-9a-f]{8}$/;

/** These are the ways in which a whole node can be unresponsive, the worst first. */
export const NODE_CONDITIONS = ["down", "cut-off", "silent", "agent-down", "gossip-lost", "sidecar-down"] as const;
export type NodeCondition = (typeof NODE_CONDITIONS)[number];

export interface Incident {
  /** The ID has eight hexadecimal digits. */
  id: string;
  /** The finding has the worst level and values that the fault has had. Long lists of nodes are cut short. */
  finding: Finding & { worst?: WorstLink };
  /** The field is present if the finding is about an unresponsive node. */
  condition?: NodeCondition;
  /** This is the fault's present level, or its last one. */
  level: FaultLevel;
  sinceMs: number;
  /** The field is absent while the fault lasts. */
  untilMs?: number;
  /** The field is true if the fault still lasted at `untilMs`, when its links were last probed. */
  isCutShort?: true;
  /** The fault has begun this many times, most recently at `lastSinceMs`. */
  occurrences: number;
  lastSinceMs: number;
  /** Since this time, only a part of the place has had the fault, such as one link of a node. */
  narrowedAtMs?: number;
  /** The fault turned out to be a part of the incident with this ID. It ends with that one, and lists leave it out. */
  partOf?: string;
  /** The field is present while a silence covers the fault, and stays if the fault ends under it. */
  silence?: Pick<Silence, "id" | "mode" | "reason" | "untilMs">;
  /** The list has the newest actions in Nomad, oldest first. */
  actions: readonly IncidentAction[];
  /** The field is absent until a notification is due. */
  told?: Told;
}

interface WorstLink extends LinkIssue {
  /**
   * The field is true while the loss has been watched too briefly, so that its next figure replaces it. It is absent if
   * the figure is the highest single estimate, as in the nodes' signed history and in incidents of release 0.4.0.
   */
  isEarly?: boolean;
}

/** This is an entry of the ledger of --nomad-eligibility (features/placement/eligibility/ledger.ts). */
export interface IncidentAction {
  atMs: number;
  node: string;
  what: string;
  reason: string;
  isDryRun: boolean;
}

/** Returns whether the fault has been over for so long that its incident cannot change any more. */
export function isSettled({ untilMs }: Pick<Incident, "untilMs">, nowMs: number): boolean {
  return untilMs !== undefined && nowMs - untilMs > RETURN_WINDOW_MS;
}
