/** Polls until a condition holds. On timeout, the error includes the reason for the last failed attempt. */
import { setTimeout as sleep } from "node:timers/promises";
import { childController } from "../../runtime/child-signal.js";
import { DevError, reasonOf } from "../dev-error.js";
import type { ManagedProcess } from "./managed-process.js";

export interface WaitOptions {
  timeoutMs: number;
  everyMs?: number;
  signal?: AbortSignal | undefined;
  /** The wait fails at once if this process exits. */
  process?: ManagedProcess;
}

/**
 * Calls `attempt` until it returns something other than undefined. An exception counts as a failed attempt. Rejects
 * with `not-ready`, with `process-exited` and the last log lines, or with the signal's reason.
 */
export async function waitFor<T>(
  what: string,
  attempt: (signal: AbortSignal) => Promise<T | undefined> | T | undefined,
  { timeoutMs, everyMs = 200, signal, process }: WaitOptions,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  let reason = "";
  for (;;) {
    signal?.throwIfAborted();
    if (process && !process.running) {
      const { code, signal: by } = await process.exited;
      const ended = by === null ? `with code ${code}` : `by ${by}`;
      throw new DevError("process-exited", `${process.name} ended ${ended}. Last lines of its log:\n${process.tail()}`);
    }
    const leftMs = deadline - performance.now();
    if (leftMs <= 0) {
      const log = process ? `\nLast lines of the log of ${process.name}:\n${process.tail()}` : "";
      throw new DevError("not-ready", `${what}: not within ${timeoutMs / 1000} s${reason && ` (${reason})`}${log}`);
    }
    const attempting = childController(signal, Math.ceil(Math.min(leftMs, 10_000)));
    try {
      const found = await attempt(attempting.signal);
      if (found !== undefined) return found;
      reason = "";
    } catch (error) {
      reason = reasonOf(error);
    } finally {
      attempting.abort();
    }
    // The sleep ignores the signal, because many waiters can share it and each would add a listener.
    await sleep(everyMs);
  }
}
