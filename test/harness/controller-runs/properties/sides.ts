/** Sides: when a group with the blocks of `--spread` may move inwards or outwards, and that it does not oscillate. */
import type { Allocation } from "../allocation.js";
import type { ModelGroup } from "../model-nomad.js";
import { servesCallers } from "../registry.js";
import type { World } from "../world.js";
import type { HoldingBack } from "./holding-back.js";
import type { Stop } from "./safety.js";

/** The leader acts on the last round of the ranks, and so cannot know of a newer change. */
const UNNOTICED_MS = 20_000;
const MAX_MISSES = 3;

export interface Crossing {
  allocation: Allocation;
  isOutward: boolean;
  /** True if the replacement did not reach a living client on the other side. */
  isWasted?: boolean;
  /** A text that changes whenever anything but a move changes the clients or the group, and with the database's host. */
  circumstances: string;
}

export class Sides {
  /** The stops whose only possible gain is on the other side. */
  readonly crossings: Crossing[] = [];
  /** The last period in which each client was healthy. */
  readonly #healthy = new Map<number, { sinceMs: number; untilMs: number }>();
  readonly #respondedAtMs = new Map<number, number>();
  #hadDatabaseAtMs = 0;

  constructor(
    private readonly world: World,
    private readonly holdingBack: Pick<HoldingBack, "proofMs">,
  ) {}

  /** Call this once a second. */
  observe(): void {
    const { nomad, faults, timeline, hasDatabase } = this.world;
    const { nowMs } = timeline;
    if (hasDatabase) this.#hadDatabaseAtMs = nowMs;
    for (const { index, isDown } of nomad.clients.filter((one) => !faults.isDead(one.index))) {
      this.#respondedAtMs.set(index, nowMs);
      if (isDown || faults.has("lossy node", index)) continue;
      const last = this.#healthy.get(index);
      this.#healthy.set(index, {
        sinceMs: last && this.#isRecent(last.untilMs) ? last.sinceMs : nowMs,
        untilMs: nowMs,
      });
    }
    for (const crossing of this.crossings) {
      const client = crossing.allocation.next?.placed.client;
      if (client === undefined) continue;
      crossing.isWasted ??= faults.isDead(client) || nomad.sideOf(client) !== (crossing.isOutward ? "far" : "near");
    }
  }

  /** Call this once for each stop. */
  violation({ allocation, isOffGoodNode }: Stop, earlier: readonly Stop[]): string | undefined {
    const { nomad } = this.world;
    const { client } = allocation.placed;
    const [group, side] = [nomad.groupOf(allocation), nomad.sideOf(client)];
    if (!isOffGoodNode || side === undefined || !nomad.clients[client]?.isEligible) return undefined;
    const better = nomad.feasible(group).filter((one) => nomad.rankOf(one)! < nomad.rankOf(client)!);
    // A group may leave a slow client, unless its blocks treat all clients of a side alike.
    if (!group.spec.hasSpread)
      return better.length > 0
        ? undefined
        : `${allocation.label} has no spread, and is stopped without a better client`;
    const crossing = { allocation, isOutward: side === "near", circumstances: this.#circumstances(group, earlier) };
    const wrong =
      (crossing.isOutward ? this.#wrongOutwards(group, allocation) : this.#wrongInwards(group)) ??
      this.#unrest(crossing);
    this.crossings.push(crossing);
    return wrong && `${allocation.label} moves ${crossing.isOutward ? "outwards" : "inwards"} ${wrong}`;
  }

  #wrongInwards(group: ModelGroup): string | undefined {
    const far = this.#clientsOn("far", group).length;
    return 2 * far > group.count ? undefined : `with ${far} of ${group.count} far`;
  }

  #wrongOutwards(group: ModelGroup, stopped: Allocation): string | undefined {
    const { nomad, timeline } = this.world;
    const near = this.#clientsOn("near", group);
    if (group.count < 2 || 4 * near.length <= 3 * group.count) return `with ${near.length} of ${group.count} near`;
    const countOn = (client: number) => near.filter((one) => one === client).length;
    const isMostCrowded = near.every((client) => countOn(client) <= countOn(stopped.placed.client));
    // While an allocation fails, the stop guard keeps the others.
    const isFailing = !stopped.isHealthy || !servesCallers(stopped, timeline.nowMs);
    if (!isMostCrowded && !isFailing) return "from another client than the most crowded";
    if (!this.#isRecent(this.#hadDatabaseAtMs)) return "while the database is missing";
    const choices = nomad.feasible(group).filter((client) => nomad.sideOf(client) !== undefined);
    const dead = choices.find((client) => !this.#isRecent(this.#respondedAtMs.get(client)));
    if (dead !== undefined) return `while Nomad can choose the dead node-${dead + 1}`;
    const hasTarget = choices.some((client) => {
      const { sinceMs = Infinity, untilMs } = this.#healthy.get(client) ?? {};
      const isProven = this.#isRecent(untilMs) && timeline.nowMs - sinceMs >= this.holdingBack.proofMs(client);
      return nomad.sideOf(client) === "far" && isProven;
    });
    return hasTarget ? undefined : "although no far client with room has been healthy for long enough";
  }

  #unrest({ allocation, isOutward, circumstances }: Crossing): string | undefined {
    const series = this.crossings.filter((one) => one.circumstances === circumstances);
    if (series.some((one) => one.isOutward !== isOutward)) return "and back, although nothing has changed";
    const misses = series.length - 1 - series.findLastIndex(({ isWasted }) => !isWasted);
    const limit = !isOutward && this.#crowdsLoneNearClient(allocation) ? 1 : MAX_MISSES;
    return misses < limit ? undefined : `after ${misses} wasted stops in a row`;
  }

  #crowdsLoneNearClient(allocation: Allocation): boolean {
    const { nomad } = this.world;
    const near = nomad.clients.filter(({ index }) => nomad.sideOf(index) === "near");
    const live = nomad.live(nomad.groupOf(allocation));
    const countOn = (client = -1) => live.filter(({ placed }) => placed.client === client).length;
    return near.length === 1 && countOn(near[0]?.index) >= countOn(allocation.placed.client);
  }

  #circumstances({ spec, version }: ModelGroup, stops: readonly Stop[]): string {
    const { clients, allocations } = this.world.nomad;
    const unmoved = allocations.filter(
      (one) => one.placed.group === spec && !stops.some((stop) => stop.allocation === one),
    );
    const indexes = clients.map(({ modifyIndex }) => modifyIndex);
    return [spec.name, version, unmoved.length, this.world.database, ...indexes].join();
  }

  /** Returns the client of each live allocation on that side. */
  #clientsOn(side: string, group: ModelGroup): number[] {
    const { nomad } = this.world;
    return nomad.live(group).flatMap(({ placed }) => (nomad.sideOf(placed.client) === side ? placed.client : []));
  }

  #isRecent(atMs = -Infinity): boolean {
    return this.world.timeline.nowMs - atMs <= UNNOTICED_MS;
  }
}
