/** Holding back: a stop is not repeated soon after it has gained nothing, and a far client must prove itself after faults. */
import type { Allocation } from "../allocation.js";
import { MINUTE_MS } from "../generate.js";
import type { World } from "../world.js";
import type { Stop } from "./safety.js";

const POOR_RANK = 6;
const HOUR_MS = 60 * MINUTE_MS;
const USUAL_WAIT_MS = 5 * MINUTE_MS;
const FAILOVER_NOTICED_AFTER_MS = 30_000;
const MAX_MISSES_ON_POOR_CLIENT = 5;
const MAX_FAILED_OUTWARD = 3;

interface JudgedStop extends Stop {
  version: number;
  isOffPoorClient: boolean;
  isOutward: boolean;
}

export class HoldingBack {
  readonly #stops: JudgedStop[] = [];
  /** How often the present leader has given each client a poor rank. A new leader does not know the earlier faults. */
  readonly #faults = new Map<number, { count: number; isOpen: boolean }>();
  #leader: number | undefined;
  #database = 0;
  #failedOverAtMs = -Infinity;

  constructor(private readonly world: World) {}

  /** Call this once a second. */
  observe(): void {
    const { nomad, leader, database, timeline } = this.world;
    if (leader !== this.#leader) this.#faults.clear();
    if (database !== this.#database) this.#failedOverAtMs = timeline.nowMs;
    [this.#leader, this.#database] = [leader, database];
    for (const { index } of nomad.clients) {
      const { count = 0, isOpen = true } = this.#faults.get(index) ?? {};
      const isPoor = nomad.rankOf(index) === POOR_RANK;
      this.#faults.set(index, { count: count + Number(isPoor && !isOpen), isOpen: isPoor });
    }
  }

  /** Returns for how long a far client must have been healthy before it is a reason for an outward move. */
  proofMs(client: number): number {
    const { count = 0 } = this.#faults.get(client) ?? {};
    return Math.min(USUAL_WAIT_MS * 2 ** Math.max(0, count - 1), HOUR_MS);
  }

  /** Lists the stops on eligible clients of a poor rank. One is wasted if Nomad chose the same client again. */
  stopsOffPoorClients() {
    return this.#stops
      .filter(({ isOffPoorClient }) => isOffPoorClient)
      .map(({ allocation }) => ({
        hasGuard: allocation.placed.group.hasGuard === true,
        isWasted: hasReturned(allocation),
      }));
  }

  /** Call this once for each stop. */
  violation(stop: Stop, isOutward: boolean): string | undefined {
    const { nomad } = this.world;
    const { allocation } = stop;
    const { client, group } = allocation.placed;
    const { version } = nomad.groupOf(allocation);
    const isOffPoorClient = nomad.rankOf(client) === POOR_RANK && nomad.clients[client]?.isEligible === true;
    // A new version or a failover lets the leader begin again.
    const earlier = this.#stops
      .filter((one) => one.allocation.placed.group === group && one.version === version)
      .filter(({ atMs }) => atMs - this.#failedOverAtMs > FAILOVER_NOTICED_AFTER_MS);
    this.#stops.push({ ...stop, version, isOffPoorClient, isOutward });
    const wrong = isOffPoorClient ? this.#wrongOffPoorClient(stop, earlier) : isOutward && this.#wrongOutwards(earlier);
    return wrong ? `${allocation.label} is stopped ${wrong}` : undefined;
  }

  #wrongOffPoorClient({ allocation, atMs }: Stop, earlier: readonly JudgedStop[]): string | undefined {
    const { client, group } = allocation.placed;
    const tries = earlier.filter((one) => one.isOffPoorClient && one.allocation.placed.client === client);
    // A miss is over once its replacement has moved, as it can while the client is ineligible.
    const miss = tries.findLast(
      (one) => hasReturned(one.allocation) && !earlier.some((later) => later.allocation === one.allocation.next),
    );
    // The leader dates a move up to a few seconds before Nomad gets the stop.
    if (!group.hasGuard && miss !== undefined && atMs - miss.atMs < HOUR_MS - MINUTE_MS)
      return `without the guard, ${Math.round((atMs - miss.atMs) / MINUTE_MS)} minutes after a miss on that client`;
    const hasLasted = (this.#faults.get(client)?.count ?? 0) <= 1;
    const misses = countAtEnd(tries, (one) => hasReturned(one.allocation));
    return hasLasted && misses >= MAX_MISSES_ON_POOR_CLIENT ? `after ${misses} misses on that client` : undefined;
  }

  #wrongOutwards(earlier: readonly JudgedStop[]): string | undefined {
    const { world } = this;
    const near = world.zoneAround(world.database);
    const hasFailedFar = ({ allocation: { next } }: Stop) =>
      next?.status === "failed" && near.includes(firstToServe(next)?.placed.client ?? -1);
    const failures = countAtEnd(
      earlier.filter(({ isOutward }) => isOutward),
      hasFailedFar,
    );
    return failures < MAX_FAILED_OUTWARD ? undefined : `after ${failures} failed outward moves`;
  }
}

function hasReturned({ placed, next }: Allocation): boolean {
  return next?.placed.client === placed.client;
}

function firstToServe(allocation: Allocation | undefined): Allocation | undefined {
  return allocation === undefined || allocation.firstHealthyAtMs !== undefined
    ? allocation
    : firstToServe(allocation.next);
}

function countAtEnd<T>(items: readonly T[], matches: (item: T) => boolean): number {
  return items.length - 1 - items.findLastIndex((item) => !matches(item));
}
