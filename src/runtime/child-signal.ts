/**
 * Replaces `AbortSignal.any`, which lint forbids: on Node 20 the parent signal keeps an entry for each child, which are
 * megabytes per day in a loop.
 */

import { setMaxListeners } from "node:events";

/** The maximum of setTimeout. A longer time would fire at once. */
const MAX_TIMER_MS = 2 ** 31 - 1;

/**
 * Aborts when `parent` does, and after `withinMs`. Abort it also when its work is done, to remove its timer and its
 * listener.
 */
export function childController(parent: AbortSignal | undefined, withinMs?: number): AbortController {
  const child = new AbortController();
  // Many listeners on one signal are normal here, so disable Node's warning.
  setMaxListeners(0, child.signal, ...(parent === undefined ? [] : [parent]));
  if (parent?.aborted === true) child.abort(parent.reason);
  if (child.signal.aborted) return child;
  const follow = () => child.abort(parent?.reason);
  parent?.addEventListener("abort", follow);
  const timer =
    withinMs === undefined
      ? undefined
      : setTimeout(
          () => child.abort(new DOMException("no answer in time", "TimeoutError")),
          Math.min(withinMs, MAX_TIMER_MS),
        );
  child.signal.addEventListener(
    "abort",
    () => {
      clearTimeout(timer);
      parent?.removeEventListener("abort", follow);
    },
    { once: true },
  );
  return child;
}
