/**
 * Compares once a minute what is there with what should be there, beside acting on changes: somebody restores Consul
 * from a backup, deletes a key or changes a service, and no event says so. Each comparison mends what differs, or names
 * it (own-problems.ts).
 */
import type { Clock } from "./clock.js";
import type { HealthLog } from "./health-log.js";
import { every, type Loop, type Loops } from "./loops.js";

/** By what is compared. They reject if that could not be read. */
export type Reconcilers = Readonly<Record<string, Loop>>;

const EVERY_MS = 60_000;

export function reconcileLoops(
  comparisons: Reconcilers,
  clock: Pick<Clock, "sleep">,
  health: (dependency: string) => HealthLog,
): Loops {
  return Object.fromEntries(
    Object.entries(comparisons).map(([what, compare]) => {
      const name = `comparing ${what}`;
      const loop = every(clock, EVERY_MS, compare, health(name));
      return [name, (signal: AbortSignal) => clock.sleep(EVERY_MS, signal).then(() => loop(signal))];
    }),
  );
}
