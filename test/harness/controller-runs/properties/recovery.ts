/** Recovery: within a stated time after the last fault, the ranks are right and every job that can follow has followed. */
import type { Following } from "../../../../src/features/steering/ledger.js";
import type { Allocation } from "../allocation.js";
import { LONGEST_MIN_HEALTHY_TIME_MS, MAX_COUNT, MINUTE_MS, SLOWEST_START_MS } from "../generate.js";
import type { ModelGroup } from "../model-nomad.js";
import type { World } from "../world.js";
import { DEFAULT_MIN_HEALTHY } from "./safety.js";

/** At worst, these waits follow one another after the last fault. */
const RECOVERY_MS = {
  /** A failure counts for ten minutes, and marks its client for an hour. All other pauses end within that time. */
  afterFailedAllocation: 70 * MINUTE_MS,
  /** Without a failed allocation, the longest pause is that for a flapping database. */
  otherwise: 20 * MINUTE_MS,
  /** A new rank is held for a minute, and then written. */
  ranks: 2 * MINUTE_MS,
  followAfter: 5 * MINUTE_MS,
  /** Moves that gained nothing are repeated after 10 and 20 minutes. */
  retries: 30 * MINUTE_MS,
  /** The largest and slowest group moves one allocation at a time. */
  moves: MAX_COUNT * (SLOWEST_START_MS + LONGEST_MIN_HEALTHY_TIME_MS),
};

export class Recovery {
  #stays: Following["stays"] = [];

  constructor(private readonly world: World) {}

  get limitMs(): number {
    const { afterFailedAllocation, otherwise, ranks, followAfter, retries, moves } = RECOVERY_MS;
    const hasFailure = this.world.nomad.allocations.some(({ firstExitAtMs }) => firstExitAtMs !== undefined);
    return (hasFailure ? afterFailedAllocation : otherwise) + ranks + followAfter + retries + moves;
  }

  /** Returns what has not recovered yet. */
  async unrecovered(): Promise<string[]> {
    this.#stays = (await this.world.ledger())?.following?.stays ?? [];
    return [...this.#wrongClients(), ...this.world.nomad.groups.flatMap((group) => this.#unrecoveredIn(group))];
  }

  /** Returns the state of each following group of several that has the spread. */
  spreadGroups() {
    if (this.#nearClients === 0) return [];
    return this.world.nomad.groups.filter((one) => follows(one) && isSpread(one)).map((one) => this.#balanceOf(one));
  }

  #balanceOf(group: ModelGroup) {
    const { count } = group;
    const live = this.world.nomad.live(group);
    const near = live.filter(({ placed }) => this.#isNear(placed.client)).length;
    const isBalanced = 2 * near >= count && 4 * near <= 3 * count;
    const stays = this.#stays.filter(({ allocationId }) => live.some(({ placed }) => placed.id === allocationId));
    // The leader must state a reason. While the short side has room, the only valid one is that it has tried.
    const isNearShort = 2 * near < count;
    const hasRoom = this.world.nomad.feasible(group).some((client) => this.#isNear(client) === isNearShort);
    const reason = isBalanced ? undefined : stays.find(({ code }) => !hasRoom || code === "too-many-misses")?.code;
    return { count, near, isBalanced, reason };
  }

  #isNear(node: number): boolean {
    return this.world.zoneAround(this.world.database).includes(node);
  }

  /** The Nomad agent that stays dead can be the only one in the database's zone. */
  get #nearClients(): number {
    return this.world.nomad.clients.filter(({ index, isDown }) => !isDown && this.#isNear(index)).length;
  }

  #wrongClients(): string[] {
    const { nomad, scenario } = this.world;
    const ready = nomad.clients.filter(({ isDown }) => !isDown);
    // The far clients are the best without a near one, and the runners-up beside a single one.
    const farRank = Math.min(this.#nearClients + 1, 3);
    return ready.flatMap(({ index, isEligible }) => {
      const [rank, expected] = [nomad.rankOf(index), this.#isNear(index) ? 1 : farRank];
      if (rank !== expected) return `node-${index + 1} has rank ${rank} instead of ${expected}`;
      if (scenario.zones && nomad.sideOf(index) !== (this.#isNear(index) ? "near" : "far"))
        return `node-${index + 1} has the side ${nomad.sideOf(index)}`;
      return isEligible ? [] : `node-${index + 1} is ineligible`;
    });
  }

  #unrecoveredIn(group: ModelGroup): string[] {
    const { spec, count, version } = group;
    const healthy = this.world.nomad.live(group).filter((one) => one.isHealthy && one.version === version);
    if (healthy.length < count) return [`${healthy.length} of ${count} allocations of ${spec.name} are healthy`];
    if (!follows(group) || this.#nearClients === 0) return [];
    if (isSpread(group)) {
      const { near, isBalanced, reason } = this.#balanceOf(group);
      return isBalanced || reason ? [] : [`${near} of ${count} allocations of ${spec.name} are near`];
    }
    // A group of one gets a single try, which can miss while a slow client blurs the ranks. The leader must then say so.
    const hadSlowNode = this.world.scenario.faults.some(({ kind }) => kind === "slow node");
    const stay = this.#stays.find(({ allocationId }) => allocationId === healthy[0]?.placed.id);
    if (count === 1 && hadSlowNode && stay?.code === "too-many-misses") return [];
    return healthy.filter((one) => this.#canFollow(one, healthy)).map(({ label }) => `${label} has not followed`);
  }

  /** A far allocation can follow if Nomad would place its replacement near. From rank 2, it needs a node with fewer of its group. */
  #canFollow(allocation: Allocation, group: readonly Allocation[]): boolean {
    const { nomad } = this.world;
    const { client, index } = allocation.placed;
    const servesAlone = allocation.placed.group.hasStandbys && index === 0 && group.length > 1;
    if (this.#isNear(client) || servesAlone) return false;
    const countOn = (node: number) => group.filter(({ placed }) => placed.client === node).length;
    const isTaken = (node: number) => nomad.rankOf(client) === 2 && countOn(node) >= countOn(client);
    return nomad.likelyReplacements(allocation).every((node) => this.#isNear(node) && !isTaken(node));
  }
}

function follows({ spec, count }: ModelGroup): boolean {
  return spec.job.followsRanks && count > (spec.minHealthy ?? DEFAULT_MIN_HEALTHY);
}

function isSpread({ spec, count }: ModelGroup): boolean {
  return spec.hasSpread === true && count > 1;
}
