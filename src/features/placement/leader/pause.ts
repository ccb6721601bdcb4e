/**
 * Stores and reads the pause of `hypercore cluster pause`. The pause has its own key, because an operator may not write
 * the leader's documents. The leader confirms a pause in the value of its lock.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import type { PauseStatus } from "../../../beacon/diagnosis/summary/pause-status.js";
import * as json from "../../../base/json/json-fields.js";
import { KV_ROOT } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import { isLeaderLockKey } from "./leader-lock.js";
import { parseLeaderReport } from "./leader-report.js";

export const PAUSES_PREFIX = `${KV_ROOT}/pause/`;

const pauseEnd = json.versioned(json.property("untilMs", json.time));

export function pauseKey(datacenter: string): string {
  return PAUSES_PREFIX + datacenter;
}

/** Replaces any earlier pause. Rejects with ConsulError. */
export async function storePause(consul: Pick<ConsulApi, "kvPut">, datacenter: string, untilMs: number): Promise<void> {
  await consul.kvPut(pauseKey(datacenter), JSON.stringify({ v: 1, untilMs }));
}

/**
 * Returns the Unix time at which the stored pause ends, which can be in the past. A value without an end is no pause,
 * because it would never expire. Rejects with ConsulError.
 */
export async function readPauseEnd(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  options?: CallOptions,
): Promise<number | undefined> {
  const { value: entry } = await consul.kvGet(pauseKey(datacenter), options);
  return json.parse(entry?.value, pauseEnd);
}

/** Returns undefined unless a pause is in force. `lockValue` is undefined while the lock is free. */
export function pauseStatusOf(
  untilMs: number | undefined,
  lockValue: Uint8Array | undefined,
  nowMs: number,
): PauseStatus | undefined {
  if (untilMs === undefined || untilMs <= nowMs) return undefined;
  return { untilMs, isConfirmed: parseLeaderReport(lockValue).pausedUntilMs === untilMs };
}

/** Finds the pause in the result of `StoredRecords.eligibility()`. */
export function pauseStatusIn(
  documents: readonly { name: string; value: Uint8Array }[],
  nowMs: number,
): PauseStatus | undefined {
  const pause = documents.find(({ name }) => name.startsWith(PAUSES_PREFIX));
  const lock = documents.find(({ name }) => isLeaderLockKey(name));
  return pauseStatusOf(json.parse(pause?.value, pauseEnd), lock?.value, nowMs);
}

export interface PauseReaderDeps {
  consul: Pick<ConsulApi, "kvGet">;
  self: Pick<Self, "nodeRef">;
  clock: Pick<Clock, "nowMs">;
}

/** Tells the leader whether it may move allocations. */
export class PauseReader {
  #storedEndMs: number | undefined;

  constructor(private readonly deps: PauseReaderDeps) {}

  /** Returns the end of the pause that the last read has found, or undefined once that time has passed. */
  get untilMs(): number | undefined {
    return this.isPaused ? this.#storedEndMs : undefined;
  }

  /** Answers from the last read, which is enough to skip the planning of a move. */
  get isPaused(): boolean {
    return this.#storedEndMs !== undefined && this.deps.clock.nowMs() < this.#storedEndMs;
  }

  /** Rejects with ConsulError. */
  async refresh(signal: AbortSignal): Promise<void> {
    const { consul, self } = this.deps;
    this.#storedEndMs = await readPauseEnd(consul, self.nodeRef?.datacenter ?? "", { signal });
  }

  /** Reads the pause again, as the leader must before each move. Returns false if the read fails. Never rejects. */
  allowsMoves(signal: AbortSignal): Promise<boolean> {
    return this.refresh(signal).then(
      () => !this.isPaused,
      () => false,
    );
  }
}
