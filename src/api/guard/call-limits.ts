/**
 * Limits the open calls, in total and per client, and each client's rate of new calls. A client is identified by its
 * certificate or its address. A call over a limit is refused before its message is read. Streams can stay open forever,
 * so at the limit the oldest stream is closed to admit a unary call.
 */
import type { Clock } from "../../runtime/clock.js";
import { clientLimitKey } from "../../runtime/limits/connections.js";
import { TokenBucket } from "../../runtime/limits/token-bucket.js";

export interface CallBudget {
  /** At most `open` calls can be open in total, and at most `openPerClient` for one client. */
  open: number;
  openPerClient: number;
  /** Each client can start `perS` calls per second on average, and `burst` calls at once. */
  perS: number;
  burst: number;
  /**
   * A client has this long to send its request, and again to read the response, before its connection is closed. The
   * time that the server works on the request does not count.
   */
  callMs: number;
}

interface ClientUsage {
  bucket: TokenBucket;
  open: number;
  /** Each function evicts one of the client's open streams. The oldest stream comes first. */
  streams: Set<() => void>;
}

/**
 * The limit on open calls bounds the memory that slow clients can hold: a request can take 1 MB, and a list of 10,000
 * nodes 25 MB.
 */
export const CALL_BUDGET: CallBudget = { open: 32, openPerClient: 16, perS: 50, burst: 100, callMs: 60_000 };

/** Returns the name under which a client's calls are counted: its certificate's first identity, or else its address. */
export function clientName([identity]: readonly string[], address = "unknown"): string {
  return identity === undefined ? clientLimitKey(address) : `certificate ${identity}`;
}

/** Rate limits are tracked for at most this many clients. The least recently seen idle client is dropped first. */
const MAX_CLIENTS = 1_024;

export class CallLimits {
  readonly #clients = new Map<string, ClientUsage>();
  #openCallCount = 0;

  constructor(
    readonly budget: CallBudget,
    private readonly clock: Pick<Clock, "monoMs">,
  ) {}

  /**
   * Admits a call of the client `name`, or returns undefined if it is over a limit. Call `end` when the call is over. A
   * stream passes `onEvicted`, which must close the stream when it is evicted in favor of a unary call.
   */
  begin(name: string, onEvicted?: () => void): { end: () => void } | undefined {
    const client = this.#clients.get(name) ?? {
      bucket: new TokenBucket(this.budget.perS, this.budget.burst),
      open: 0,
      streams: new Set(),
    };
    this.#clients.delete(name);
    this.#clients.set(name, client);
    if (this.#clients.size > MAX_CLIENTS) this.#dropIdleClient();
    if (!client.bucket.tryTake(this.clock.monoMs())) return undefined;
    if (this.#isAtOpenCallLimit(client) && onEvicted === undefined) this.#evictStream(client);
    if (this.#isAtOpenCallLimit(client)) return undefined;
    this.#openCallCount += 1;
    client.open += 1;
    let ended = false;
    const end = () => {
      if (ended) return;
      ended = true;
      this.#openCallCount -= 1;
      client.open -= 1;
      client.streams.delete(evict);
    };
    const evict = () => {
      end();
      onEvicted?.();
    };
    if (onEvicted !== undefined) client.streams.add(evict);
    return { end };
  }

  #isAtOpenCallLimit({ open }: ClientUsage): boolean {
    return this.#openCallCount >= this.budget.open || open >= this.budget.openPerClient;
  }

  /**
   * Evicts this client's oldest stream. If it has none and is below its own limit, the client with the most streams
   * loses one.
   */
  #evictStream(client: ClientUsage): void {
    const isAtOwnLimit = client.open >= this.budget.openPerClient;
    const victim =
      isAtOwnLimit || client.streams.size > 0
        ? client
        : [...this.#clients.values()].reduce((a, b) => (b.streams.size > a.streams.size ? b : a));
    for (const evict of victim.streams) return evict();
  }

  #dropIdleClient(): void {
    for (const [name, { open }] of this.#clients) {
      if (open > 0) continue;
      this.#clients.delete(name);
      return;
    }
  }
}
