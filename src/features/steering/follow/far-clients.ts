/**
 * Measures for how long each far client has been healthy, and counts its recent faults, because a zone that has just returned
 * can fail again. Nomad can still choose such a client when another far one is the reason for a move.
 */
import type { Clock } from "../../../runtime/clock.js";
import { isGood, RANK, type RankedClient } from "../ranks/rank.js";
import type { Since } from "./waits.js";

export interface FarHealth extends Since {
  /** The number of the client's faults in the last hours. */
  faults: number;
}

/** A client could fail and return unnoticed in a longer gap between two observations. */
const MAX_GAP_MS = 60_000;
const FORGET_FAULT_AFTER_MS = 6 * 3_600_000;

export class FarClients {
  #since = new Map<string, Since>();
  /** The time at which each fault was last seen. The newest one is open until the client has a good rank again. */
  readonly #faults = new Map<string, { isOpen: boolean; seenAtMonoMs: number[] }>();
  #observedAtMs = -Infinity;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "monoMs">) {}

  /** The `avoided` clients are bad or unresponsive. */
  observe(clients: readonly RankedClient[], avoided: ReadonlySet<string>): void {
    const now = this.#now();
    if (now.sinceMonoMs - this.#observedAtMs > MAX_GAP_MS) this.#since.clear();
    this.#observedAtMs = now.sinceMonoMs;
    const keys = clients
      .filter(({ id, isSchedulable }) => isSchedulable && !avoided.has(id))
      .flatMap(({ id, confirmedSides = [] }) =>
        [...confirmedSides].flatMap(([policy, side]) => (side === "far" ? keyOf(id, policy) : [])),
      );
    this.#since = new Map(keys.map((key) => [key, this.#since.get(key) ?? now]));
    this.#countFaults(clients, avoided, now.sinceMonoMs);
  }

  healthOf(clientId: string, policy: string): FarHealth {
    const key = keyOf(clientId, policy);
    return { ...(this.#since.get(key) ?? this.#now()), faults: this.#faults.get(key)?.seenAtMonoMs.length ?? 0 };
  }

  #countFaults(clients: readonly RankedClient[], avoided: ReadonlySet<string>, monoMs: number): void {
    for (const { id, ranks, sides } of clients)
      for (const policy of new Set([...ranks.keys(), ...(sides?.keys() ?? [])])) {
        const [key, rank] = [keyOf(id, policy), ranks.get(policy)];
        const known = this.#faults.get(key);
        if (avoided.has(id) || (rank ?? RANK.noData) >= RANK.poor) {
          const earlier = known?.seenAtMonoMs.slice(0, known.isOpen ? -1 : undefined) ?? [];
          this.#faults.set(key, { isOpen: true, seenAtMonoMs: [...earlier, monoMs] });
        } else if (known !== undefined && isGood(rank)) known.isOpen = false;
      }
    for (const [key, known] of this.#faults) {
      known.seenAtMonoMs = known.seenAtMonoMs.filter((atMs) => monoMs - atMs < FORGET_FAULT_AFTER_MS);
      if (known.seenAtMonoMs.length === 0) this.#faults.delete(key);
    }
  }

  #now(): Since {
    return { sinceMonoMs: this.clock.monoMs(), sinceMs: this.clock.nowMs() };
  }
}

const keyOf = (clientId: string, policy: string) => `${clientId}/${policy}`;
