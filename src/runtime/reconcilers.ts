/**
 * Runs each reconciler once a minute. Watching for changes is not enough, because no event announces that Consul was
 * restored from a backup, a key was deleted or a service was edited. A reconciler compares the actual state with the
 * desired state, and repairs or reports (own-problems.ts) a difference.
 */
import type { Clock } from "./clock.js";
import type { HealthLog } from "./health-log.js";
import { every, type Loop, type Loops } from "./loops.js";

/** Each key names what its reconciler checks. A reconciler rejects if it cannot read the actual state. */
export type Reconcilers = Readonly<Record<string, Loop>>;

const RECONCILE_INTERVAL_MS = 60_000;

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
