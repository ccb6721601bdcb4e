/**
 * Converts the kernel's timestamps, which are by the wall clock, to the monotonic clock that the prober uses. Linux
 * slews both clocks alike, so their offset changes only if the wall clock is stepped or the host is suspended.
 */

/** When the kernel saw a packet, on the monotonic clock. It is "unknown" if this one packet has no usable timestamp. */
export type KernelTime = bigint | "unknown";

export interface KernelClockDeps {
  monotonicNs(): bigint;
  /** Returns the kernel's wall clock in Unix nanoseconds. */
  wallNs(): bigint;
}

/** A smaller change of the offset only corrects an earlier reading of the two clocks. */
const MIN_STEP_NS = 5_000n;

export class KernelClock {
  #offsetNs = 0n;
  #stepNoticedNs = 0n;

  constructor(private readonly deps: KernelClockDeps) {}

  /** Follows a step of the wall clock, and returns the monotonic time. Call it before the first packet. */
  synchronize(): bigint {
    const beforeNs = this.deps.monotonicNs();
    const wallNs = this.deps.wallNs();
    const afterNs = this.deps.monotonicNs();
    // The offset moves only as far as these readings prove it wrong, so an interruption between them does no harm.
    const [leastNs, mostNs] = [wallNs - afterNs, wallNs - beforeNs];
    const offsetNs = this.#offsetNs < leastNs ? leastNs : this.#offsetNs > mostNs ? mostNs : this.#offsetNs;
    const changeNs = offsetNs - this.#offsetNs;
    if (changeNs >= MIN_STEP_NS || changeNs <= -MIN_STEP_NS) this.#stepNoticedNs = afterNs;
    this.#offsetNs = offsetNs;
    return afterNs;
  }

  /** A timestamp is "unknown" if it may be from before a step. */
  toMonotonic(wallNs: bigint): KernelTime {
    const nowNs = this.synchronize();
    const atNs = wallNs - this.#offsetNs;
    return atNs > this.#stepNoticedNs && atNs <= nowNs ? atNs : "unknown";
  }
}

/** Returns the kernel's time if there is one. */
export function knownNs(time: KernelTime | undefined): bigint | undefined {
  return time === "unknown" ? undefined : time;
}
