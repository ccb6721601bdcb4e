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

/** The offset is first read this often, because cold code and interruptions make single readings vague. */
const READINGS_AFTER_STEP = 20;
/** Readings contradict each other only beyond the clocks' resolution. */
const RESOLUTION_NS = 1_000n;

export class KernelClock {
  /** All readings since the last step put the offset between these bounds. */
  #offset = { leastNs: 0n, mostNs: 0n };
  #stepNoticedNs = 0n;

  constructor(private readonly deps: KernelClockDeps) {}

  /** Follows a step of the wall clock, and returns the monotonic time. Call it before the first packet. */
  synchronize(): bigint {
    const nowNs = this.#readClocks();
    if (nowNs === this.#stepNoticedNs) for (let count = 0; count < READINGS_AFTER_STEP; count += 1) this.#readClocks();
    return nowNs;
  }

  /** A timestamp is "unknown" if it may be from before a step. */
  toMonotonic(wallNs: bigint): KernelTime {
    const nowNs = this.synchronize();
    const atNs = wallNs - this.#offset.leastNs;
    return atNs > this.#stepNoticedNs && atNs <= nowNs ? atNs : "unknown";
  }

  /** Narrows the offset's bounds, or replaces them if this reading contradicts them. Returns the monotonic time. */
  #readClocks(): bigint {
    const beforeNs = this.deps.monotonicNs();
    const wallNs = this.deps.wallNs();
    const afterNs = this.deps.monotonicNs();
    const leastNs = wallNs - afterNs;
    const mostNs = wallNs - beforeNs;
    const known = this.#offset;
    if (leastNs > known.mostNs + RESOLUTION_NS || mostNs < known.leastNs - RESOLUTION_NS) {
      this.#offset = { leastNs, mostNs };
      this.#stepNoticedNs = afterNs;
    } else {
      if (leastNs > known.leastNs) known.leastNs = leastNs;
      if (mostNs < known.mostNs) known.mostNs = mostNs;
    }
    return afterNs;
  }
}

/** Returns the kernel's time if there is one. */
export function knownNs(time: KernelTime | undefined): bigint | undefined {
  return time === "unknown" ? undefined : time;
}
