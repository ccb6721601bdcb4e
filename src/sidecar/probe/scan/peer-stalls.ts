/**
 * Remembers when a peer's sidecar did not read its socket, because it was starved of CPU or frozen. A probe that was
 * sent then can time out, or exceed the reflector's own rate limit, without any fault of the network. The peer's
 * replies show such a time, because their T2 is its kernel's timestamp. Times are Unix milliseconds. Pure.
 */

/** A shorter wait neither nears a timeout, nor lets more probes pile up than the reflector answers at once. */
export const MIN_PEER_STALL_NS = 100_000_000n;
/** A stall began before the probe that shows it. It is taken to be twice as long, but at most this much longer. */
const MAX_EARLIER_START_MS = 1_500;
/** This covers a scan on demand. */
const REMEMBERED_MS = 60_000;

export class PeerStalls {
  #stalls: { fromMs: number; toMs: number }[] = [];

  /** Notes that a probe has waited for the peer's sidecar until now. */
  add(sentAtMs: number, nowMs: number): void {
    this.#stalls = this.#stalls.filter(({ toMs }) => Math.abs(nowMs - toMs) < REMEMBERED_MS);
    this.#stalls.push({ fromMs: sentAtMs - Math.min(nowMs - sentAtMs, MAX_EARLIER_START_MS), toMs: nowMs });
  }

  readonly includes = (atMs: number): boolean =>
    this.#stalls.some(({ fromMs, toMs }) => fromMs <= atMs && atMs <= toMs);
}
