/**
 * Decides which messages are due for an incident. The result is stored with the incident before a message is sent, and
 * again after it, so that the next sender continues if this one dies (a transactional outbox). Pure.
 */

export type MessageStatus = "firing" | "resolved";

/** This is what has been told about one incident, and what remains to be told. */
export interface Told {
  /** The newest message has this status, whether it has been sent or is due. */
  status: MessageStatus;
  /** The receiver has accepted this many messages. */
  sent: number;
  /** These messages follow, the oldest first. */
  due: readonly MessageStatus[];
  /** The incident has returned after a `resolved`. */
  hasReturned?: true;
  /** The incident has been silenced since the last `firing`. */
  wasSilenced?: true;
  /** The end of a silence last caused a `firing` at this time, in Unix milliseconds. */
  unsilencedAtMs?: number;
}

export interface IncidentState {
  told?: Told | undefined;
  /** This is the present level, not the worst. */
  level: string;
  isSilenced: boolean;
  /** The time is undefined while the fault is ongoing. */
  untilMs?: number | undefined;
}

const QUIET_TIME_MS = 30 * 60_000;
/** Stored incidents come from other nodes. An honest sender has this many only if its receiver is down for hours. */
const MAX_DUE_MESSAGES = 16;

/** Adds the message that the incident's state calls for. Returns the same object if nothing changes. */
export function withDueMessage({ told, level, isSilenced, untilMs }: IncidentState, nowMs: number): Told | undefined {
  if (untilMs !== undefined) {
    const isOver = told?.status === "firing" && (!told.hasReturned || nowMs - untilMs >= QUIET_TIME_MS);
    return isOver ? append(told, "resolved") : told;
  }
  if (isSilenced) return told?.status === "firing" && !told.wasSilenced ? { ...told, wasSilenced: true } : told;
  if (level !== "bad") return told;
  if (told === undefined) return { status: "firing", sent: 0, due: ["firing"] };
  const { wasSilenced, ...rest } = told;
  if (told.status === "resolved") return append({ ...rest, hasReturned: true }, "firing");
  // A fault that hovers around the limit of its silence must not be told at each crossing.
  const isDue = wasSilenced && nowMs - (told.unsilencedAtMs ?? -Infinity) >= QUIET_TIME_MS;
  return isDue ? append({ ...rest, unsilencedAtMs: nowMs }, "firing") : told;
}

/** Removes the due messages among the first `sent`. Returns the same object if there are none. */
export function withSentCount(told: Told, sent: number): Told {
  const count = Math.min(sent - told.sent, told.due.length);
  return count > 0 ? { ...told, sent: told.sent + count, due: told.due.slice(count) } : told;
}

/** Reads a stored value. Returns undefined if it is absent or invalid, so an ongoing incident is then told again. */
export function decodeTold(value: unknown): Told | undefined {
  const { status, sent, due, hasReturned, wasSilenced, unsilencedAtMs } = (value ?? {}) as Record<string, unknown>;
  if (!isStatus(status) || !isCount(sent) || !Array.isArray(due) || !due.every(isStatus)) return undefined;
  return {
    status,
    sent,
    due: due.slice(0, MAX_DUE_MESSAGES),
    ...(hasReturned === true && { hasReturned }),
    ...(wasSilenced === true && { wasSilenced }),
    ...(isCount(unsilencedAtMs) && { unsilencedAtMs }),
  };
}

function append(told: Told, status: MessageStatus): Told {
  return { ...told, status, due: [...told.due.slice(0, MAX_DUE_MESSAGES - 1), status] };
}

function isStatus(value: unknown): value is MessageStatus {
  return value === "firing" || value === "resolved";
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
