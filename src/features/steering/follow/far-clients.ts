/** Measures for how long each far client has been healthy, because a zone that has just returned can fail again. */
import type { Clock } from "../../../runtime/clock.js";
import type { RankedClient } from "../ranks/rank.js";
import type { Since } from "./waits.js";

/** A client could fail and return unnoticed in a longer gap between two observations. */
const MAX_GAP_MS = 60_000;

export class FarClients {
  #since = new Map<string, Since>();
  #observedAtMs = -Infinity;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "monoMs">) {}

  /** Takes the clients that are neither bad nor unresponsive. */
  observe(usable: readonly RankedClient[]): void {
    const now = this.#now();
    if (now.sinceMonoMs - this.#observedAtMs > MAX_GAP_MS) this.#since.clear();
    this.#observedAtMs = now.sinceMonoMs;
    const keys = usable
      .filter(({ isSchedulable }) => isSchedulable)
      .flatMap(({ id, confirmedSides = [] }) =>
        [...confirmedSides].flatMap(([policy, side]) => (side === "far" ? keyOf(id, policy) : [])),
      );
    this.#since = new Map(keys.map((key) => [key, this.#since.get(key) ?? now]));
  }

  healthySince(clientId: string, policy: string): Since {
    return this.#since.get(keyOf(clientId, policy)) ?? this.#now();
  }

  #now(): Since {
    return { sinceMonoMs: this.clock.monoMs(), sinceMs: this.clock.nowMs() };
  }
}

const keyOf = (clientId: string, policy: string) => `${clientId}/${policy}`;
