/**
 * Keeps one list of this node's allocations for the whole sidecar. A blocking query keeps the list current, but Nomad
 * resends all of it after each change. So while a large list keeps changing, its changes are polled instead.
 */
import { type BlockingCallOptions, type NodeAllocations, NomadError } from "../../agents/nomad/api.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import { BlockingQueryCache } from "../../runtime/blocking-query-cache.js";
import { childController } from "../../runtime/child-signal.js";
import { type Clock, waitAtMost } from "../../runtime/clock.js";
import type { BlockingQueryOptions } from "../../runtime/loops.js";

/** Nomad's longest wait, after which it resends an unchanged list. */
const WAIT_MS = 300_000;
/** The size of about 330 allocations of ordinary jobs. */
const LARGE_LIST_BYTES = 4 * 1024 * 1024;
const POLL_INTERVAL_MS = 5_000;
/** The time without a change after which polling ends. The polls of this time have about the bytes of one whole list. */
const QUIET_AFTER_MS = 75_000;
/** The pause between two blocking queries, which joins the many changes of a deployment. */
const PAUSE_MS = 1_000;
/** The pause if a reader waits for changes. The traffic meter counts a host port only once it knows the port. */
const SHORT_PAUSE_MS = 200;
/** A reader gives up sooner than its request, so that a slow server is not asked for a large list again and again. */
const READER_TIMEOUT_MS = 5_000;
const REQUEST_TIMEOUT_MS = 30_000;

export interface OwnAllocationsDeps {
  nomad: Pick<NomadConnection, "allocations" | "updatedAllocations">;
  clock: Pick<Clock, "monoMs" | "sleep">;
}

export class OwnAllocations {
  readonly #cache: BlockingQueryCache<NodeAllocations>;
  readonly #waiters = new Set<AbortController>();
  #nodeId = "";
  /** The last list, which outlasts a failed query. */
  #known: NodeAllocations | undefined;
  #reading: Promise<NodeAllocations> | undefined;
  #changedAtMs = -Infinity;
  #polledAtMs = -Infinity;
  #pauseMs = PAUSE_MS;

  constructor(private readonly deps: OwnAllocationsDeps) {
    const wakeWaiters = () => this.#waiters.forEach((waiter) => waiter.abort());
    this.#cache = new BlockingQueryCache((options) => this.#query(options), deps.clock, wakeWaiters, {
      waitMs: WAIT_MS,
      pauseMs: () => this.#pauseMs,
    });
  }

  /**
   * Responds like Nomad, also to a blocking query. The signal of the first call ends the watch. Rejects with NomadError.
   */
  async read(nodeId: string, options: BlockingCallOptions = {}): Promise<NodeAllocations> {
    const { index, waitMs = 0, signal = new AbortController().signal } = options;
    if (nodeId !== this.#nodeId) {
      this.#nodeId = nodeId;
      this.#known = undefined;
      this.#cache.forget();
    }
    const list = await this.#current(signal);
    if (list.index !== index) return list;
    this.#pauseMs = SHORT_PAUSE_MS;
    const waiter = childController(signal);
    this.#waiters.add(waiter);
    await this.deps.clock.sleep(waitMs, waiter.signal);
    this.#waiters.delete(waiter);
    waiter.abort();
    return this.#current(signal);
  }

  async #current(signal: AbortSignal): Promise<NodeAllocations> {
    this.#reading ??= this.#cache.read(signal).finally(() => (this.#reading = undefined));
    const list = await waitAtMost(this.deps.clock, READER_TIMEOUT_MS, this.#reading);
    if (list !== undefined) return list;
    throw new NomadError("timeout", "allocations", `allocations: no complete answer within ${READER_TIMEOUT_MS} ms`);
  }

  async #query(options: BlockingQueryOptions) {
    const { nomad, clock } = this.deps;
    const known = this.#known;
    const isBusy = clock.monoMs() - this.#changedAtMs < QUIET_AFTER_MS;
    const list =
      known !== undefined && known.sizeBytes > LARGE_LIST_BYTES && isBusy
        ? await this.#poll(known, options.signal)
        : await nomad.allocations(this.#nodeId, { known, timeoutMs: REQUEST_TIMEOUT_MS, ...options });
    if (known !== undefined && list.index !== known.index) this.#changedAtMs = clock.monoMs();
    this.#known = list;
    return { value: list, index: list.index };
  }

  async #poll(known: NodeAllocations, signal: AbortSignal): Promise<NodeAllocations> {
    const { nomad, clock } = this.deps;
    await clock.sleep(this.#polledAtMs + POLL_INTERVAL_MS - clock.monoMs(), signal);
    this.#polledAtMs = clock.monoMs();
    return nomad.updatedAllocations(this.#nodeId, known, { timeoutMs: REQUEST_TIMEOUT_MS, signal });
  }
}
