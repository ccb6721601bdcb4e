/**
 * Decides which messages are due for an incident. The result is stored with the incident before a message is sent, and
 * again after it, so that the next sender continues if this one dies (a transactional outbox). Pure.
 */
import * as json from "../json/json-fields.js";
import { type RecordOf, stringEnum, trueOrAbsent } from "../records/fields.js";
import { QUIET_TIME_MS } from "./waits.js";

export type MessageStatus = "firing" | "resolved";
const messageStatus = stringEnum<MessageStatus>(["firing", "resolved"]);

/** This is what has been told about one incident, and what remains to be told. */
export type Told = RecordOf<typeof toldFields>;
const toldFields = {
  /** The newest message has this status, whether it has been sent or is due. */
  status: messageStatus,
  /** The receiver has accepted this many messages. */
  sent: json.count,
  /** These messages follow, the oldest first. */
  due: json.field((due): readonly MessageStatus[] => json.array(messageStatus).read(due).slice(0, MAX_DUE_MESSAGES)),
  /** Messages have been due since this time. The field is absent if none is. Release 0.4 does not keep it. */
  dueSinceMs: json.lenient(json.count),
  /** Since this time, the fault of the last `firing` has been only degraded. */
  degradedAtMs: json.lenient(json.count),
  /** The last `firing` is about a single link. */
  isAboutLink: trueOrAbsent,
  /** The incident has returned after a `resolved`. */
  hasReturned: trueOrAbsent,
  /** The incident has been silenced since the last `firing`. */
  wasSilenced: trueOrAbsent,
  /** The end of a silence last caused a `firing` at this time, in Unix milliseconds. */
  unsilencedAtMs: json.lenient(json.count),
};

/** These are the fields of an incident that the rules need. */
interface IncidentState {
  told?: Told | undefined;
  /** This is the present level. The finding has the worst one. */
  level: string;
  finding: { level: string; scope: string };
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
export function withDueMessage(incident: IncidentState, nowMs: number): Told | undefined {
  const told = nextTold(incident, nowMs);
  return told !== undefined && told.due.length > 0 && told.dueSinceMs === undefined
    ? { ...told, dueSinceMs: nowMs }
    : told;
}

/** A node can write its own `known` key, so that key must not hide its fault. */
export function isMuted({ silence }: Pick<IncidentState, "silence">): boolean {
  return silence !== undefined && silence.mode !== "known";
}

function nextTold(incident: IncidentState, nowMs: number): Told | undefined {
  const { told, level, finding, partOf, sinceMs, untilMs } = incident;
  const isSilenced = isMuted(incident);
  if (untilMs !== undefined) {
    // The death of a silenced node ends its fault too, but that is no recovery to announce.
    if (isSilenced && incident.isCutShort) return told;
    const isQuiet = nowMs - untilMs >= QUIET_TIME_MS;
    if (told !== undefined)
      return told.status === "firing" && (!told.hasReturned || isQuiet) ? append(told, "resolved") : told;
    // The fault came and went while no sender ran, as during an outage of Consul.
    const isMissed = finding.level === "bad" && untilMs - sinceMs >= MIN_MISSED_FAULT_MS && !isQuiet;
    return isMissed && !isSilenced && !partOf
      ? { status: "resolved", sent: 0, due: ["firing", "resolved"] }
      : undefined;
  }
  if (told?.degradedAtMs !== undefined) {
    // A mild rest of the fault can last for months, and must not keep its next bad phase from being told.
    const { degradedAtMs, ...rest } = told;
    if (level === "bad" || told.status === "resolved") return rest;
    return nowMs - degradedAtMs >= QUIET_TIME_MS ? append(rest, "resolved") : told;
  }
  if (level !== "bad" && told?.status === "firing") return { ...told, degradedAtMs: nowMs };
  if (isSilenced) return told?.status === "firing" && !told.wasSilenced ? { ...told, wasSilenced: true } : told;
  if (level !== "bad" || partOf !== undefined) return told;
  const isAboutLink = finding.scope === "link";
  if (told === undefined) return { status: "firing", sent: 0, due: ["firing"], ...(isAboutLink && { isAboutLink }) };
  if (told.isAboutLink && !isAboutLink && told.status === "firing") {
    // The diagnosis has traced the fault to a node. A message that is still due will say so.
    const { isAboutLink: _, ...located } = told;
    return told.due.length > 0 ? located : append(located, "firing");
  }
  const { wasSilenced, ...rest } = told;
  if (told.status === "resolved") return append({ ...rest, hasReturned: true }, "firing");
  // A fault that hovers around the limit of its silence must not be told at each crossing.
  const isDue = wasSilenced && nowMs - (told.unsilencedAtMs ?? -Infinity) >= QUIET_TIME_MS;
  return isDue ? append({ ...rest, unsilencedAtMs: nowMs }, "firing") : told;
}

/** The fault of a node that was retired will not return, so its `resolved` need not wait. */
export function withoutQuietTime(told: Told): Told {
  const { hasReturned: _, ...rest } = told;
  return rest;
}

/** Removes the due messages among the first `sent`. Returns the same object if there are none. */
export function withSentCount(told: Told, sent: number): Told {
  const count = Math.min(sent - told.sent, told.due.length);
  if (count <= 0) return told;
  const { dueSinceMs: _, ...undated } = told;
  return { ...(count < told.due.length ? told : undated), sent: told.sent + count, due: told.due.slice(count) };
}

/** Reads a stored value. Returns undefined if it is absent or invalid, so an ongoing incident is then told again. */
export function decodeTold(value: unknown): Told | undefined {
  return json.lenient(json.object(toldFields)).read(value);
}

function append(told: Told, status: MessageStatus): Told {
  return { ...told, status, due: [...told.due.slice(0, MAX_DUE_MESSAGES - 1), status] };
}
