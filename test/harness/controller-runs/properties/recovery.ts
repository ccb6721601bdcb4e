/**
 * Recovery: within a stated time after the last fault, the ranks are right and every job that can follow has followed.
 * A run in which the leader has given up on a group ends too, but has not recovered.
 */
import type { Following } from "../../../../src/features/steering/ledger.js";
import type { Allocation } from "../allocation.js";
import { LONGEST_MIN_HEALTHY_TIME_MS, MAX_COUNT, MINUTE_MS, SLOWEST_START_MS } from "../generate.js";
import type { ModelGroup } from "../model-nomad.js";
import type { World } from "../world.js";
import { evenerClients } from "./rebalancing.js";

/** At worst, these waits follow one another after the last fault. */
const RECOVERY_MS = {
  /** A failure counts for ten minutes, and marks its client for an hour. All other pauses end within that time. */
  afterFailedAllocation: 70 * MINUTE_MS,
  /** A far client must be healthy for up to an hour after faults that repeat. */
  afterRepeatedFaults: 60 * MINUTE_MS,
  /** The longest other pause is that for a flapping database. */
  otherwise: 20 * MINUTE_MS,
  /** A new rank is held for a minute, and then written. */
  ranks: 2 * MINUTE_MS,
  followAfter: 5 * MINUTE_MS,
  /** Moves that gained nothing are repeated after 10 and 20 minutes. */
  retries: 30 * MINUTE_MS,
  /** The largest and slowest group moves one allocation at a time. */
  moves: MAX_COUNT * (SLOWEST_START_MS + LONGEST_MIN_HEALTHY_TIME_MS),
};

const GIVING_UP = new Set<string | undefined>(["too-many-misses", "no-lasting-gain"]);

const RESTING = new Set<string | undefined>(["rebalancing-missed", "rebalancing-given-up"]);

export class Recovery {
  #stays: Following["stays"] = [];

  constructor(private readonly world: World) {}

  get limitMs(): number {
    const { afterFailedAllocation, afterRepeatedFaults, otherwise, ranks, followAfter, retries, moves } = RECOVERY_MS;
    const hasFailure = this.world.nomad.allocations.some(({ firstExitAtMs }) => firstExitAtMs !== undefined);
    const pauseMs = this.world.scenario.loads ? afterRepeatedFaults : otherwise;
    return (hasFailure ? afterFailedAllocation : pauseMs) + ranks + followAfter + retries + moves;
  }

  /** Returns what has not recovered yet. */
  async unrecovered(): Promise<string[]> {
    this.#stays = (await this.world.ledger())?.following?.stays ?? [];
    return [...this.#wrongClients(), ...this.world.nomad.groups.flatMap((group) => this.#unrecoveredIn(group))];
  }

  /** Returns the state of each following group. `busiest` is the most allocations that share a client. */
  groups() {
    if (this.#nearClients === 0) return [];
    const { nomad } = this.world;
    const alone = nomad.placementsAlone();
    const busiestOf = (clients: readonly (number | undefined)[] = []) =>
      Math.max(...clients.map((client) => clients.filter((one) => one === client).length));
    return nomad.groups.filter(follows).map((group) => ({
      ...this.#balanceOf(group),
      hasSpread: isSpread(group),
      hasGuard: group.spec.hasGuard === true,
      hasGivenUp: this.#staysOf(group).some(({ code }) => GIVING_UP.has(code)),
      isNearFull: !nomad.feasible(group, { isSameGroup: false }).some((client) => this.#isNear(client)),
      busiest: busiestOf(nomad.live(group).map(({ placed }) => placed.client)),
      busiestAlone: busiestOf(alone.get(group)),
    }));
  }

  /** Says for each group without a policy whether it has ended up even. */
  evenGroups(): boolean[] {
    return this.world.nomad.groups.filter(({ spec }) => spec.hasNoPolicy).map((group) => this.#isEven(group));
  }

  #isEven(group: ModelGroup): boolean {
    const { nomad } = this.world;
    if (group.count <= (group.spec.minHealthy ?? 1)) return true;
    return nomad
      .live(group)
      .every(({ placed }) => evenerClients(nomad, group, placed.client, nomad.feasible(group)).length === 0);
  }

  #staysOf(group: ModelGroup): Following["stays"] {
    const live = this.world.nomad.live(group);
    return this.#stays.filter(({ allocationId }) => live.some(({ placed }) => placed.id === allocationId));
  }

  #balanceOf(group: ModelGroup) {
    const { count } = group;
    const near = this.world.nomad.live(group).filter(({ placed }) => this.#isNear(placed.client)).length;
    const isBalanced = 2 * near >= count && 4 * near <= 3 * count;
    // The leader must state a reason. While the short side has room, the only valid one is that it has given up.
    const isNearShort = 2 * near < count;
    const hasRoom = this.world.nomad.feasible(group).some((client) => this.#isNear(client) === isNearShort);
    const reason = isBalanced
      ? undefined
      : this.#staysOf(group).find(({ code }) => !hasRoom || GIVING_UP.has(code))?.code;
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
    if (spec.pinnedTo !== undefined) return [];
    const healthy = this.world.nomad.live(group).filter((one) => one.isHealthy && one.version === version);
    if (healthy.length < count) return [`${healthy.length} of ${count} allocations of ${spec.name} are healthy`];
    const stays = this.#staysOf(group);
    const isResting = stays.some(({ code }) => RESTING.has(code));
    if (spec.hasNoPolicy) return isResting || this.#isEven(group) ? [] : [`${spec.name} is uneven`];
    if (stays.some(({ code }) => code === "waiting-to-rebalance")) return [`${spec.name} waits to be rebalanced`];
    if (!follows(group) || this.#nearClients === 0) return [];
    const hasLoads = this.world.scenario.loads !== undefined;
    if (hasLoads && stays.some(({ code }) => code === "retry-backoff")) return [`${spec.name} waits for another try`];
    if (isSpread(group)) {
      const { near, isBalanced, reason } = this.#balanceOf(group);
      return isBalanced || reason ? [] : [`${near} of ${count} allocations of ${spec.name} are near`];
    }
    // Bin packing can defeat the affinities. A group of one gets a single try, which can miss while a slow client blurs the ranks.
    const mayMiss = hasLoads || (count === 1 && this.world.scenario.faults.some(({ kind }) => kind === "slow node"));
    if (mayMiss && stays.some(({ code }) => GIVING_UP.has(code))) return [];
    return healthy.filter((one) => this.#canFollow(one, healthy)).map(({ label }) => `${label} has not followed`);
  }

  /** A far allocation can follow if Nomad would place its replacement near. From rank 2, it needs a node with fewer of its group, and it never joins all its siblings. */
  #canFollow(allocation: Allocation, group: readonly Allocation[]): boolean {
    const { nomad } = this.world;
    const { client, index } = allocation.placed;
    const servesAlone = allocation.placed.group.hasStandbys && index === 0 && group.length > 1;
    if (this.#isNear(client) || servesAlone) return false;
    const countOn = (node: number) => group.filter(({ placed }) => placed.client === node).length;
    const hasAllSiblings = (node: number) => group.length > 1 && countOn(node) === group.length - 1;
    const isTaken = (node: number) =>
      hasAllSiblings(node) || (nomad.rankOf(client) === 2 && countOn(node) >= countOn(client));
    return nomad.likelyReplacements(allocation).every((node) => this.#isNear(node) && !isTaken(node));
  }
}

function follows({ spec, count }: ModelGroup): boolean {
  const lacksCheck = spec.checks === "none" && spec.hasProxy && count > 1;
  return spec.job.followsRanks && !spec.hasNoPolicy && !lacksCheck && count > (spec.minHealthy ?? 1);
}

function isSpread({ spec, count }: ModelGroup): boolean {
  return spec.hasSpread === true && count > 1;
}
