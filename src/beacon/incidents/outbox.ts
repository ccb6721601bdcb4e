/**
 * Decides which messages are due for an incident. The result is stored with the incident before a message is sent, and
 * again after it, so that the next sender continues if this one dies (a transactional outbox). Pure.
 */
import * as json from "../../base/json/json-fields.js";
import { type RecordOf, stringEnum, trueOrAbsent } from "../../base/fields.js";
import type { CauseHint } from "../diagnosis/findings.js";
import { FAULT_SCOPES, type Scope } from "../diagnosis/places.js";
import { hidesWorkloads } from "../diagnosis/reach/words.js";
import { QUIET_TIME_MS } from "./waits.js";

export type MessageStatus = "firing" | "resolved";
const messageStatus = stringEnum<MessageStatus>(["firing", "resolved"]);

/** The outbox has the messages of one incident that were sent, and those that are due. It is stored as `told`. */
export type Outbox = RecordOf<typeof outboxFields>;
const outboxFields = {
  /** The newest message has this status, whether it has been sent or is due. */
  status: messageStatus,
  /** The receiver has accepted this many messages. */
  sent: json.count,
  /** The messages that follow, the oldest first. */
  due: json.field((due): readonly MessageStatus[] => json.array(messageStatus).read(due).slice(0, MAX_DUE_MESSAGES)),
  /** Messages have been due since this time. Absent if none is. Release 0.4 does not keep it. */
  dueSinceMs: json.lenient(json.count),
  /** Since this time, the fault of the last `firing` has been only degraded. */
  degradedAtMs: json.lenient(json.count),
  /** The scope that the last `firing` has named. Release 0.13 does not keep it. */
  scope: json.lenient(stringEnum(FAULT_SCOPES)),
  /** True if that scope is a link. Releases up to 0.13 store this instead of `scope`. */
  isAboutLink: trueOrAbsent,
  /** The incident has returned after a `resolved`. */
  hasReturned: trueOrAbsent,
  /** The last `firing` was about a fault that was only degraded. */
  wasDegraded: trueOrAbsent,
  /** The incident has been silenced since the last `firing`. */
  wasSilenced: trueOrAbsent,
  /** The end of a silence last caused a `firing` at this time, in Unix milliseconds. */
  unsilencedAtMs: json.lenient(json.count),
};

/** The fields of an incident that the rules need. */
interface IncidentState {
  told?: Outbox | undefined;
  /** The present level. The finding has the worst one. */
  level: string;
  finding: { level: string; scope: Scope; hint?: CauseHint };
  silence?: { mode: string };
  partOf?: string;
  sinceMs: number;
  untilMs?: number;
  isCutShort?: true;
}

/** A shorter fault that was over before a sender saw it is listed, but wakes nobody. */
const MIN_MISSED_FAULT_MS = 60_000;
/** Stored incidents come from other nodes. An honest sender has this many only if its receiver is down for hours. */
const MAX_DUE_MESSAGES = 16;

/** Adds the message that the incident's state calls for. Returns the same object if nothing changes. */
export function withDueMessage(incident: IncidentState, nowMs: number): Outbox | undefined {
  const outbox = nextOutbox(incident, nowMs);
  return outbox !== undefined && outbox.due.length > 0 && outbox.dueSinceMs === undefined
    ? { ...outbox, dueSinceMs: nowMs }
    : outbox;
}

/** A node can write its own `known` key, so that key must not hide its fault. */
export function isMuted({ silence }: Pick<IncidentState, "silence">): boolean {
  return silence !== undefined && silence.mode !== "known";
}

function nextOutbox(incident: IncidentState, nowMs: number): Outbox | undefined {
  const { told: outbox, untilMs } = incident;
  if (untilMs !== undefined) return afterEnd(incident, untilMs, nowMs);
  if (outbox === undefined) return isAlarming(incident) ? firstFiring(incident) : undefined;
  switch (phaseOf(outbox)) {
    case "firing":
      return whileFiring(outbox, incident, nowMs);
    case "subsiding":
      return whileSubsiding(outbox, incident, nowMs);
    case "resolved":
      return isAlarming(incident) ? firingAgain(outbox, incident) : outbox;
  }
}

/** An outbox is `subsiding` while the fault of its last `firing` is only degraded. */
function phaseOf({ status, degradedAtMs }: Outbox): MessageStatus | "subsiding" {
  return degradedAtMs === undefined ? status : "subsiding";
}

/** Returns whether an ongoing incident needs a message of its own. */
function isAlarming(incident: IncidentState): boolean {
  const { level, finding, partOf } = incident;
  return (level === "bad" || hidesWorkloads(finding)) && partOf === undefined && !isMuted(incident);
}

function firstFiring({ finding }: IncidentState): Outbox {
  return withScope({ status: "firing", sent: 0, due: ["firing"], ...toldLevelOf(finding) }, finding.scope);
}

function toldLevelOf({ level }: IncidentState["finding"]): Pick<Outbox, "wasDegraded"> {
  return level === "bad" ? {} : { wasDegraded: true };
}

function withScope(outbox: Outbox, scope: Scope): Outbox {
  const { isAboutLink: _, ...rest } = outbox;
  return { ...rest, scope };
}

function firingAgain(outbox: Outbox, { finding }: IncidentState): Outbox {
  const { wasSilenced: _, wasDegraded: __, ...rest } = outbox;
  return append(withScope({ ...rest, hasReturned: true, ...toldLevelOf(finding) }, finding.scope), "firing");
}

function whileFiring(outbox: Outbox, incident: IncidentState, nowMs: number): Outbox {
  // A closed port is degraded again when its last workload has left, which is no recovery.
  if (incident.level !== "bad" && incident.finding.hint?.type !== "ports") return { ...outbox, degradedAtMs: nowMs };
  if (isMuted(incident)) return outbox.wasSilenced ? outbox : { ...outbox, wasSilenced: true };
  if (incident.partOf !== undefined) return outbox;
  const { scope } = incident.finding;
  if (outbox.wasDegraded && incident.finding.level === "bad") return afterWorsening(outbox, incident);
  if (outbox.scope === undefined) return withScope(outbox, outbox.isAboutLink ? "link" : scope);
  if (outbox.scope !== scope) return afterWorsening(outbox, incident);
  return outbox.wasSilenced ? afterSilence(outbox, nowMs) : outbox;
}

/** The fault has turned out to be bad, or a wider place's. A message that is still due will say so. */
function afterWorsening(outbox: Outbox, { finding }: IncidentState): Outbox {
  const { wasSilenced: _, wasDegraded: __, ...rest } = withScope(outbox, finding.scope);
  const worse = { ...rest, ...toldLevelOf(finding) };
  return worse.due.length > 0 ? worse : append(worse, "firing");
}

/** A fault that hovers around the limit of its silence must not cause a message at each crossing. */
function afterSilence(outbox: Outbox, nowMs: number): Outbox {
  if (nowMs - (outbox.unsilencedAtMs ?? -Infinity) < QUIET_TIME_MS) return outbox;
  const { wasSilenced: _, ...unsilenced } = outbox;
  return append({ ...unsilenced, unsilencedAtMs: nowMs }, "firing");
}

/** A mild rest of the fault can last for months, and must not keep its next bad phase from causing a message. */
function whileSubsiding(outbox: Outbox, { level }: IncidentState, nowMs: number): Outbox {
  const { degradedAtMs = nowMs, ...undated } = outbox;
  if (level === "bad" || outbox.status === "resolved") return undated;
  return nowMs - degradedAtMs >= QUIET_TIME_MS ? append(undated, "resolved") : outbox;
}

function afterEnd(incident: IncidentState, untilMs: number, nowMs: number): Outbox | undefined {
  const { told: outbox, finding, partOf, sinceMs, isCutShort } = incident;
  // The death of a silenced node ends its fault too, but that is no recovery to announce.
  if (isMuted(incident) && isCutShort) return outbox;
  const hasRested = nowMs - untilMs >= QUIET_TIME_MS;
  if (outbox !== undefined) {
    const mayResolve = outbox.status === "firing" && (hasRested || !outbox.hasReturned);
    return mayResolve ? append(outbox, "resolved") : outbox;
  }
  // The fault came and went while no sender ran, as during an outage of Consul.
  const wasAlarming = finding.level === "bad" && !partOf && !isMuted(incident);
  const isWorthTelling = wasAlarming && untilMs - sinceMs >= MIN_MISSED_FAULT_MS && !hasRested;
  return isWorthTelling ? { status: "resolved", sent: 0, due: ["firing", "resolved"] } : undefined;
}

/** The fault of a node that was retired will not return, so its `resolved` need not wait. */
export function withoutQuietTime(outbox: Outbox): Outbox {
  const { hasReturned: _, ...rest } = outbox;
  return rest;
}

/** Removes the due messages among the first `sent`. Returns the same object if there are none. */
export function withSentCount(outbox: Outbox, sent: number): Outbox {
  const count = Math.min(sent - outbox.sent, outbox.due.length);
  if (count <= 0) return outbox;
  const { dueSinceMs: _, ...undated } = outbox;
  return { ...(count < outbox.due.length ? outbox : undated), sent: outbox.sent + count, due: outbox.due.slice(count) };
}

/** Reads a stored value. Returns undefined if it is absent or invalid, so an ongoing incident is then told again. */
export function decodeOutbox(value: unknown): Outbox | undefined {
  return json.lenient(json.object(outboxFields)).read(value);
}

function append(outbox: Outbox, status: MessageStatus): Outbox {
  return { ...outbox, status, due: [...outbox.due.slice(0, MAX_DUE_MESSAGES - 1), status] };
}
