/**
 * KV keeps the keys of nodes that have left, so under an autoscaler a list of all nodes grows without end. A reader
 * therefore limits the list by the number of living nodes, and reads those one by one if it is larger.
 */
import { undefinedOnError } from "../agent-error.js";

/** A node's pin takes about 300 bytes of a list, and the names of its other keys about 200. */
const MAX_BYTES_PER_NODE = 1_024;
const MIN_LIMIT_BYTES = 64 * 1_024;
/** A server builds the whole list even if its reader hangs up, so a list that was too large is rarely tried again. */
const RETRY_INTERVAL_MS = 6 * 3_600_000;

export class BoundedList {
  #refused: { atMs: number; limitBytes: number } | undefined;

  constructor(private readonly clock: { monoMs(): number } = { monoMs: () => performance.now() }) {}

  /** Returns true while the list is known to be too large for a cluster with this many nodes. */
  isTooLargeFor(nodes: number): boolean {
    const refused = this.#refused;
    // An agent that has just started knows few members, so a far higher limit is worth another try.
    if (refused === undefined || limitFor(nodes) >= 2 * refused.limitBytes) return false;
    return this.clock.monoMs() - refused.atMs < RETRY_INTERVAL_MS;
  }

  /** Resolves with undefined if the list is too large. Rejects with the other errors of `list`. */
  async read<T>(nodes: number, list: (maxAnswerBytes: number) => Promise<T>): Promise<T | undefined> {
    if (this.isTooLargeFor(nodes)) return undefined;
    const limitBytes = limitFor(nodes);
    const result = await undefinedOnError("too-large", list(limitBytes));
    this.#refused = result === undefined ? { atMs: this.clock.monoMs(), limitBytes } : undefined;
    return result;
  }
}

function limitFor(nodes: number): number {
  return Math.max(MIN_LIMIT_BYTES, nodes * MAX_BYTES_PER_NODE);
}
