/** Remembers for how long this node has seen each other node up and down, in one total per UTC day. Pure. */
import { PPM } from "../../../base/fields.js";
import type { UptimeReport } from "../../../beacon/records/record.js";
import { DAY_MS } from "../../../base/text/time-text.js";

const WINDOW_DAYS = 30;
/** Days are dropped by their number and not by their age, so that a jump of the clock erases nothing. */
const MAX_DAYS = WINDOW_DAYS + 3;
/** A node observes about 100 others. The rest of this limit is for those that have stopped, and may come back. */
const MAX_REPORTS = 160;
/** This limits the log in a cluster that replaces its nodes all the time. */
const MAX_DEPARTED_NODES = 500;

/** `day` counts the days since 1970. */
export type DayTotal = [day: number, upMs: number, downMs: number];

export interface NodeHistory {
  /** The ID of the node's newest trusted key. It is absent until this node has read the node's record. */
  keyId?: string;
  /** True if this node is among the node's observers (beacon/quality/draw.ts). */
  isSampled: boolean;
  /** True during an outage that is known not to be a graceful stop. */
  isDown: boolean;
  /** The node's sidecar was last listed in KV at this Unix time. */
  listedAtMs: number;
  days: DayTotal[];
}

export class UptimeLog {
  /** Keyed by node name. */
  constructor(readonly byNode = new Map<string, NodeHistory>()) {}

  /** Returns the node's history, and begins one if there is none. */
  of(node: string): NodeHistory {
    return this.byNode.getOrInsert(node, { isSampled: false, isDown: false, listedAtMs: 0, days: [] });
  }

  /** Forgets the nodes that have been gone for the whole window, and the oldest of too many departed ones. */
  prune(listed: { has(node: string): boolean }, nowMs: number): void {
    const departed = [...this.byNode].filter(([node]) => !listed.has(node));
    departed.sort(([, a], [, b]) => b.listedAtMs - a.listedAtMs);
    for (const [index, [node, { listedAtMs }]] of departed.entries())
      if (index >= MAX_DEPARTED_NODES || nowMs - listedAtMs > WINDOW_DAYS * DAY_MS) this.byNode.delete(node);
  }

  /** Returns the reports to sign. If two names have had one key, the newer name's history counts. */
  reports(nowMs: number): UptimeReport[] {
    const sampled = [...this.byNode.values()].filter(({ isSampled }) => isSampled);
    const byKeyId = new Map<string, UptimeReport>();
    for (const { keyId, days } of sampled.sort((a, b) => b.listedAtMs - a.listedAtMs)) {
      if (keyId === undefined || byKeyId.has(keyId) || byKeyId.size === MAX_REPORTS) continue;
      const { observedMs, downMs } = sumOfWindow(days, nowMs);
      const observedS = Math.floor(Math.min(observedMs, WINDOW_DAYS * DAY_MS) / 1_000);
      if (observedS > 0) byKeyId.set(keyId, { keyId, observedS, downPpm: Math.round((PPM * downMs) / observedMs) });
    }
    return [...byKeyId.values()];
  }
}

export function addTime({ days }: NodeHistory, state: "up" | "down", ms: number, nowMs: number): void {
  const today = Math.floor(nowMs / DAY_MS);
  let total = days.findLast(([day]) => day === today);
  if (total === undefined) {
    total = [today, 0, 0];
    if (days.push(total) > MAX_DAYS) days.shift();
  }
  total[state === "up" ? 1 : 2] += ms;
}

/** The oldest day counts only with the part that is still in the window, so that no value jumps at midnight. */
function sumOfWindow(days: readonly DayTotal[], nowMs: number): { observedMs: number; downMs: number } {
  const now = nowMs / DAY_MS;
  const sum = { observedMs: 0, downMs: 0 };
  for (const [day, upMs, downMs] of days) {
    const share = Math.min(1, day + 1 - (now - WINDOW_DAYS));
    if (share <= 0 || day > now) continue;
    sum.observedMs += share * (upMs + downMs);
    sum.downMs += share * downMs;
  }
  return sum;
}
