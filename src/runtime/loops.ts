/** Loops: one that repeats a task, one that follows what an agent has, and all together: if one fails, all stop. */
import type { Logger } from "pino";
import type { Backoff } from "./backoff.js";
import { childController } from "./child-signal.js";
import { type Clock, msUntilTick } from "./clock.js";

/** Until the signal aborts. */
export type Loop = (signal: AbortSignal) => Promise<void>;

export interface LoopOptions {
  /** Called after each turn: undefined, or why it failed. Without it, the first failure ends the loop. */
  onResult?: (error: unknown) => void;
  /** The least pause after a failure. */
  backoff?: Backoff;
}

/** Acts again and again, with a pause after each turn. */
export function every(
  clock: Pick<Clock, "sleep">,
  pauseMs: number | (() => number),
  act: (signal: AbortSignal) => unknown,
  { onResult: ended, backoff }: LoopOptions = {},
): Loop {
  return async (signal) => {
    while (!signal.aborted) {
      let leastMs = 0;
      try {
        await act(signal);
        backoff?.reset();
        ended?.(undefined);
      } catch (error) {
        if (signal.aborted) return;
        if (ended === undefined) throw error;
        ended(error);
        leastMs = backoff?.next() ?? 0;
      }
      await clock.sleep(Math.max(leastMs, typeof pauseMs === "number" ? pauseMs : pauseMs()), signal);
    }
  };
}

/**
 * Acts at once, and then at each multiple of the period on the monotonic clock; beats that pass during a turn are left
 * out. So all loops on a beat wake the process together, which at rest costs far less than one after the other.
 */
export function onTick(
  clock: Pick<Clock, "monoMs" | "sleep">,
  periodMs: number | (() => number),
  act: (signal: AbortSignal) => unknown,
  options?: LoopOptions,
): Loop {
  const pauseMs = () => msUntilTick(clock.monoMs(), typeof periodMs === "number" ? periodMs : periodMs());
  return every(clock, pauseMs, act, options);
}

/** With `index`, the agent answers when it has something newer, or after `waitMs`. */
export interface BlockingQueryOptions {
  signal: AbortSignal;
  index?: string;
  waitMs?: number;
}

/** Well under the 10 minutes that Consul and Nomad allow, so that a half-open connection is noticed. */
const WAIT_MS = 60_000;
const STEP_MS = 5_000;

/**
 * Reads from Consul or Nomad with blocking queries, and hands over each answer, also one without news. `apartMs`: the
 * least time between the starts of two reads. An index that went back, because the servers were restored, needs no rule:
 * it belongs to the answer that came with it.
 */
export function watchBlocking<T extends { index: string }>(
  clock: Pick<Clock, "monoMs" | "sleep">,
  apartMs: () => number,
  ask: (options: BlockingQueryOptions) => Promise<T>,
  take: (answer: T) => unknown,
  options: LoopOptions,
): Loop {
  let [index, askedMs] = ["0", Number.NEGATIVE_INFINITY];
  const turn = async (signal: AbortSignal) => {
    // In steps, since `apartMs` can become shorter meanwhile.
    for (let ms; (ms = askedMs + apartMs() - clock.monoMs()) > 0 && !signal.aborted;)
      await clock.sleep(Math.min(ms, STEP_MS), signal);
    if (signal.aborted) return;
    const after = index === "0" ? {} : { index, waitMs: WAIT_MS };
    index = "0"; // after a failure another agent may answer, whose index is another
    askedMs = clock.monoMs();
    const answer = await ask({ signal, ...after });
    await take(answer);
    ({ index } = answer);
  };
  return every(clock, 0, turn, options);
}

/** A loop has failed; `cause` is its error. */
export class LoopError extends Error {
  override readonly name = "LoopError";
}

export type Loops = Readonly<Record<string, ((signal: AbortSignal) => Promise<unknown> | undefined) | undefined>>;

/**
 * Runs the loops until the signal aborts, and resolves when all have ended. If one fails, the others are stopped, and
 * this rejects with LoopError. The caller can then clean up without a loop that is still running.
 */
export async function runAll(loops: Loops, signal: AbortSignal, logger: Logger): Promise<void> {
  const running = childController(signal);
  let failed: LoopError | undefined;
  const guarded = Object.entries(loops).map(async ([name, run]) => {
    try {
      await run?.(running.signal);
    } catch (cause) {
      failed ??= new LoopError(`${name} failed: ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
      logger.error({ err: cause, loop: name }, "stopping, because a part of the sidecar failed");
      running.abort();
    }
  });
  await Promise.all(guarded);
  running.abort();
  if (failed !== undefined) throw failed;
}
