/**
 * Keeps the last pauses in Consul KV, for the history of moves. The placement leader writes the value, because a resume
 * deletes the pause's own key, and an expiry changes nothing there. Times are Unix milliseconds.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { formatDatedUtcTime } from "../../../base/text/time-text.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import { LEDGERS_PREFIX } from "./ledger-key.js";

const MAX_PAUSES = 50;

/** `untilMs` is the end that the operator asked for. `endedAtMs` is absent while the pause lasts. */
type PastPause = ReturnType<typeof pastPause.read>;
const pastPause = json.object({ sinceMs: json.time, untilMs: json.time, endedAtMs: json.optional(json.time) });

export interface PauseEvent {
  atMs: number;
  what: "paused" | "resumed";
  /** A sentence with the details. */
  reason: string;
}

export function pauseHistoryKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}pauses`;
}

export function isPauseHistoryKey(key: string): boolean {
  return key === pauseHistoryKey(key.slice(LEDGERS_PREFIX.length).split("/")[0] ?? "");
}

function parsePauses(value: Uint8Array | undefined): PastPause[] {
  return json.parse(value, json.property("pauses", json.validItems(pastPause))) ?? [];
}

/** Takes the result of `StoredRecords.eligibility()`. The oldest event comes first. */
export function pauseEventsIn(documents: readonly { name: string; value: Uint8Array }[]): PauseEvent[] {
  const pauses = parsePauses(documents.find(({ name }) => isPauseHistoryKey(name))?.value);
  const isReplaced = (pause: PastPause | undefined, next: PastPause | undefined) =>
    pause !== undefined && next !== undefined && pause.endedAtMs === next.sinceMs && next.sinceMs < pause.untilMs;
  return pauses.flatMap((pause, index): PauseEvent[] => {
    const { sinceMs, untilMs, endedAtMs } = pause;
    const deed = isReplaced(pauses[index - 1], pause) ? "changed the pause, to last" : "paused all moves";
    const start = {
      atMs: sinceMs,
      what: "paused",
      reason: `An operator ${deed} until ${formatDatedUtcTime(untilMs, sinceMs)} UTC.`,
    } as const;
    if (endedAtMs === undefined || isReplaced(pause, pauses[index + 1])) return [start];
    const reason = endedAtMs < untilMs ? "An operator ended the pause." : "The pause expired.";
    return [start, { atMs: endedAtMs, what: "resumed", reason }];
  });
}

export class PauseHistory {
  /** The pause that the stored value is known to reflect. Undefined until this leader has read the value. */
  #recorded: { untilMs: number | undefined } | undefined;

  constructor(private readonly deps: { consul: Pick<ConsulApi, "kvGet" | "kvPut">; clock: Pick<Clock, "nowMs"> }) {}

  /** Call this while another process leads. */
  forget(): void {
    this.#recorded = undefined;
  }

  /** `untilMs` is the end of the pause in force. Calls Consul only if that has changed. Rejects with ConsulError. */
  async record(datacenter: string, untilMs: number | undefined, signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    if (this.#recorded !== undefined && this.#recorded.untilMs === untilMs) return;
    const key = pauseHistoryKey(datacenter);
    const { value: entry } = await consul.kvGet(key, { signal });
    const before = parsePauses(entry?.value);
    const value = JSON.stringify({ pauses: withPause(before, untilMs, clock.nowMs()).slice(-MAX_PAUSES) });
    const isStored =
      value === JSON.stringify({ pauses: before }) ||
      (await consul.kvPut(key, value, { cas: entry?.modifyIndex ?? "0", signal }));
    if (isStored) this.#recorded = { untilMs };
  }
}

/** A pause that replaces a running one begins at the moment at which that one ends. */
function withPause(before: readonly PastPause[], untilMs: number | undefined, nowMs: number): PastPause[] {
  const all = before.map((one) => {
    if (one.endedAtMs !== undefined) return one;
    return one.untilMs === untilMs ? one : { ...one, endedAtMs: Math.min(nowMs, one.untilMs) };
  });
  const isNew = untilMs !== undefined && all.every(({ endedAtMs }) => endedAtMs !== undefined);
  return isNew ? [...all, { sinceMs: nowMs, untilMs }] : all;
}
