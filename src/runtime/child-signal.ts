/**
 * Replaces `AbortSignal.any`, which the linter forbids. The parent keeps each such signal that has a listener alive,
 * which leaks megabytes per day in a loop.
 */

import { setMaxListeners } from "node:events";

/** The longest delay that setTimeout accepts. A timer with a longer delay would fire at once. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/**
 * Returns a controller that aborts when `parent` aborts or after `timeoutMs`. The caller must also abort it when the
 * work is done, which removes its timer and its listener on `parent`.
 */
export function childController(parent: AbortSignal | undefined, timeoutMs?: number): AbortController {
  const child = new AbortController();
  // Many listeners on one signal are normal here, so disable Node's warning.
  setMaxListeners(0, child.signal, ...(parent === undefined ? [] : [parent]));
  if (parent?.aborted === true) child.abort(parent.reason);
  if (child.signal.aborted) return child;
  const abortWithParent = () => child.abort(parent?.reason);
  parent?.addEventListener("abort", abortWithParent);
  const timer =
    timeoutMs === undefined
      ? undefined
      : setTimeout(
          () => child.abort(new DOMException("no answer in time", "TimeoutError")),
          Math.min(timeoutMs, MAX_TIMER_MS),
        );
  child.signal.addEventListener(
    "abort",
    () => {
      clearTimeout(timer);
      parent?.removeEventListener("abort", abortWithParent);
    },
    { once: true },
  );
  return child;
}
