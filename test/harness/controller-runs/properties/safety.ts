/**
 * Safety: no stop leaves fewer allocations than ibrl_min_healthy, be they healthy ones or those that the registry hands
 * to a caller. No stop falls into a deployment or a pause.
 */
import { type Allocation, CHECK_INTERVAL_MS } from "../allocation.js";
import { isWorker, servesCallers } from "../registry.js";
import type { World } from "../world.js";

/** The leader cannot know of a newer change: a check must run first, and a reading can be five seconds old. */
export const UNNOTICED_MS = CHECK_INTERVAL_MS + 5_000;

export interface Stop {
  allocation: Allocation;
  atMs: number;
  /** The allocation's node had a good network. */
  isOffGoodNode: boolean;
  /** The move only evens the group out. */
  isOptional: boolean;
}

export class Safety {
  readonly #lastServedAtMs = new Map<Allocation, number>();
  readonly #lastWithheldAtMs = new Map<Allocation, number>();

  constructor(private readonly world: World) {}

  /** Asks the registry as a caller would. Call this once a second. */
  observe(): void {
    const {
      nomad,
      timeline: { nowMs },
    } = this.world;
    for (const one of nomad.allocations)
      if (one.isLive) (servesCallers(one, nowMs) ? this.#lastServedAtMs : this.#lastWithheldAtMs).set(one, nowMs);
  }

  violation(stop: Stop, earlier: readonly Stop[]): string | undefined {
    const harm = this.#wrongTime(stop) ?? this.#shortage(stop, earlier);
    return harm && `the stop of ${stop.allocation.label} ${harm}`;
  }

  #wrongTime({ allocation, atMs }: Stop): string | undefined {
    const { nomad, pause, faults } = this.world;
    const { job, name } = allocation.placed.group;
    if (!job.followsRanks && !job.rebalances && !job.leavesBadHosts) return "hits a job that has not opted in";
    const { client, group } = allocation.placed;
    if (this.world.goal === "faulty" && (group.hasNoPolicy || !job.followsRanks)) {
      // Nomad could choose an eligible client again.
      if (
        nomad.clients[client]?.isEligible &&
        atMs - (nomad.clients[client].eligibilityEvents.at(-1)?.atMs ?? 0) > UNNOTICED_MS
      )
        return "is off a client that is eligible";
      if (!job.leavesBadHosts && faults.has("job excepted from the selection", job)) return "hits an excepted job";
    }
    if (atMs - pause.sinceMs > UNNOTICED_MS && atMs < pause.untilMs) return "ignores the operator's pause";
    const deployment = nomad.deployments.get(job);
    if (!deployment?.isActive || !deployment.covers(name) || atMs - deployment.beganAtMs <= UNNOTICED_MS)
      return undefined;
    return deployment.isPastDeadline(name, atMs) ? "fails a deployment" : "falls into a deployment";
  }

  #shortage({ allocation, atMs, isOffGoodNode }: Stop, earlier: readonly Stop[]): string | undefined {
    // Allocations that fail on a bad node need not wait for each other, because such a stop takes nothing away.
    if (!isOffGoodNode && !allocation.isHealthy) return undefined;
    const { group } = allocation.placed;
    const isRecent = (timeMs = -Infinity) => atMs - timeMs <= UNNOTICED_MS;
    const serves = (one: Allocation) => isRecent(this.#lastServedAtMs.get(one));
    const others = this.world.nomad.allocations
      .filter((one) => one.placed.group === group && one !== allocation)
      .filter((one) => !earlier.some((stop) => stop.allocation === one));
    const needed = group.minHealthy ?? (this.world.nomad.groupOf(allocation).count === 2 ? 1 : 2);
    const healthy = others.filter(({ lastHealthyAtMs }) => isRecent(lastHealthyAtMs)).length;
    if (healthy < needed) return `leaves ${healthy} healthy, instead of ${needed}`;
    if (isWorker(allocation)) return undefined;
    const serving = others.filter(serves).length;
    if (isOffGoodNode && serving === 0 && !serves(allocation)) return "hits a group in which nothing serves";
    const isLoss = serves(allocation) && !isRecent(this.#lastWithheldAtMs.get(allocation));
    return isLoss && serving < needed ? `leaves ${serving} for callers, instead of ${needed}` : undefined;
  }
}
