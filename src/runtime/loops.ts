/** Builds the sidecar's background loops, which repeat a task or watch Consul or Nomad, and runs them as one group. */
import type { Logger } from "pino";
import type { Backoff } from "./limits/backoff.js";
import { childController } from "./child-signal.js";
import { type Clock, msUntilTick } from "./clock.js";
import type { HealthLog } from "./telemetry/health-log.js";
import { errorMessage } from "./error-message.js";

/** A loop runs until its signal aborts. */
export type Loop = (signal: AbortSignal) => Promise<void>;

export interface LoopOptions {
  /**
   * Receives each iteration's error, or undefined after a success. Without this callback, the first error ends the
   * loop.
   */
  onResult?: (error: unknown) => void;
  /** After a failure, the loop pauses at least as long as this backoff says. */
  backoff?: Backoff;
}

/** Returns a loop that runs `task` repeatedly and pauses for `pauseMs` after each run. */
export function every(
  clock: Pick<Clock, "sleep">,
  pauseMs: number | (() => number),
  task: (signal: AbortSignal) => unknown,
  { onResult, backoff }: LoopOptions = {},
): Loop {
  return async (signal) => {
    while (!signal.aborted) {
      let backoffMs = 0;
      try {
        await task(signal);
        backoff?.reset();
        onResult?.(undefined);
      } catch (error) {
        if (signal.aborted) return;
        if (onResult === undefined) throw error;
        onResult(error);
        backoffMs = backoff?.next() ?? 0;
      }
      await clock.sleep(Math.max(backoffMs, typeof pauseMs === "number" ? pauseMs : pauseMs()), signal);
    }
  };
}

/**
 * Returns a loop that runs `task` at once and then at each multiple of `periodMs` on the monotonic clock. Ticks that
 * pass while the task runs are skipped. Loops with the same period thus share one wake-up, which saves much CPU in an
 * idle process.
 */
export function onTick(
  clock: Pick<Clock, "monoMs" | "sleep">,
  periodMs: number | (() => number),
  task: (signal: AbortSignal) => unknown,
  options?: LoopOptions,
): Loop {
  const pauseMs = () => msUntilTick(clock.monoMs(), typeof periodMs === "number" ? periodMs : periodMs());
  return every(clock, pauseMs, task, options);
}

/** If `index` is set, the agent holds its response until it has newer data or `waitMs` has passed. */
export interface BlockingQueryOptions {
  signal: AbortSignal;
  index?: string;
  waitMs?: number;
}

/** The wait is far below the 10 minutes that Consul and Nomad allow, so that a half-open connection is noticed. */
export const BLOCKING_QUERY_WAIT_MS = 60_000;
const MAX_SLEEP_STEP_MS = 5_000;

/**
 * Returns a loop that repeats a blocking query to Consul or Nomad and passes every response to `onResponse`, even an
 * unchanged one. Two queries start at least `minIntervalMs` apart. The next query always uses the last response's
 * index, so an index that goes backwards after a restore needs no special handling.
 */
export function watchBlocking<T extends { index: string }>(
  clock: Pick<Clock, "monoMs" | "sleep">,
  minIntervalMs: () => number,
  query: (options: BlockingQueryOptions) => Promise<T>,
  onResponse: (response: T) => unknown,
  options: LoopOptions,
): Loop {
  let index = "0";
  let lastQueryMs = Number.NEGATIVE_INFINITY;
  const queryOnce = async (signal: AbortSignal) => {
    // Sleep in short steps, because `minIntervalMs` can shrink during the wait.
    for (let ms; (ms = lastQueryMs + minIntervalMs() - clock.monoMs()) > 0 && !signal.aborted;)
      await clock.sleep(Math.min(ms, MAX_SLEEP_STEP_MS), signal);
    if (signal.aborted) return;
    const blocking = index === "0" ? {} : { index, waitMs: BLOCKING_QUERY_WAIT_MS };
    // The index is reset in case this query fails, because the next one might reach an agent with another index.
    index = "0";
    lastQueryMs = clock.monoMs();
    const response = await query({ signal, ...blocking });
    await onResponse(response);
    ({ index } = response);
  };
  return every(clock, 0, queryOnce, options);
}

/** `runAll` rejects with this error if one of its loops fails. `cause` is the loop's own error. */
export class LoopError extends Error {
  override readonly name = "LoopError";
}

/** The keys are the loops' names in the log. An undefined entry is skipped. */
export type Loops = Readonly<Record<string, ((signal: AbortSignal) => Promise<unknown> | undefined) | undefined>>;

/**
 * Runs the loops until the signal aborts, and resolves when all have ended. If one fails, the others are stopped, and
 * this rejects with LoopError. The caller can then clean up without a loop that is still running.
 */
export async function runAll(loops: Loops, signal: AbortSignal, logger: Logger): Promise<void> {
  const running = childController(signal);
  let firstError: LoopError | undefined;
  const guarded = Object.entries(loops).map(async ([name, run]) => {
    try {
      await run?.(running.signal);
    } catch (cause) {
      firstError ??= new LoopError(`${name} failed: ${errorMessage(cause)}`, {
        cause,
      });
      logger.error({ err: cause, loop: name }, "stopping, because a part of the sidecar failed");
      running.abort();
    }
  });
  await Promise.all(guarded);
  running.abort();
  if (firstError !== undefined) throw firstError;
}

/** Each key names what its reconciler checks. A reconciler rejects if it cannot read the actual state. */
export type Reconcilers = Readonly<Record<string, Loop>>;

const RECONCILE_INTERVAL_MS = 60_000;

/**
 * Runs each reconciler once a minute. Watching for changes is not enough, because no event announces that Consul was
 * restored from a backup, a key was deleted or a service was edited. A reconciler compares the actual state with the
 * desired state, and repairs or reports (own-problems.ts) a difference.
 */
export function reconcileLoops(
  reconcilers: Reconcilers,
  clock: Pick<Clock, "sleep">,
  health: (dependency: string) => HealthLog,
): Loops {
  return Object.fromEntries(
    Object.entries(reconcilers).map(([subject, reconcile]) => {
      const name = `comparing ${subject}`;
      const loop = every(clock, RECONCILE_INTERVAL_MS, reconcile, health(name));
      return [name, (signal: AbortSignal) => clock.sleep(RECONCILE_INTERVAL_MS, signal).then(() => loop(signal))];
    }),
  );
}
