/**
 * Exponential backoff with jitter. The jitter keeps nodes that lost the same Consul server from all retrying at the
 * same moment.
 */
export interface BackoffLimits {
  initialMs: number;
  maxMs: number;
}

/**
 * The longest delay is 15 s, so that every node publishes its records again within 30 s of a Consul leader election.
 */
export const DEFAULT_BACKOFF: BackoffLimits = { initialMs: 500, maxMs: 15_000 };

export class Backoff {
  #failures = 0;

  constructor(
    /** The function must return a number in [0, 1). */
    private readonly random: () => number,
    private readonly limits: BackoffLimits = DEFAULT_BACKOFF,
  ) {}

  /** Counts a failure and returns the delay in milliseconds before the next attempt. */
  next(): number {
    const fullMs = Math.min(this.limits.maxMs, this.limits.initialMs * 2 ** this.#failures);
    this.#failures += 1;
    return fullMs * (0.5 + 0.5 * this.random());
  }

  /** Restores the initial delay. Call it after a success. */
  reset(): void {
    this.#failures = 0;
  }
}
