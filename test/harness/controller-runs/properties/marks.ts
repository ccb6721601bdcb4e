/**
 * Marks: a group's last serving instance is never marked, no instance stays out of rotation, and callers get 20 s before a
 * stop for which the job has no delay.
 */
import type { Allocation } from "../allocation.js";
import { MINUTE_MS } from "../generate.js";
import { isWorker, servesCallers } from "../registry.js";
import type { World } from "../world.js";
import { type Stop, UNNOTICED_MS } from "./safety.js";

const CALLER_NOTICE_MS = 20_000;
/** A round takes 5 s to come, and a reading can be 5 s old. A new leader can take another 5 s to notice its lock. */
const REMOVAL_MS = 15_000;
const MAX_MARKED_MS = 2 * MINUTE_MS + REMOVAL_MS;
const CONSUL_FAULTS = ["refused writes", "slow writes", "no Consul leader", "revoked Consul token"] as const;

export class Marks {
  readonly #lastServedAtMs = new Map<Allocation, number>();
  /** For each marked allocation, the time in which a leader could have removed its mark, in all and with a cause. */
  #markedMs = new Map<Allocation, { inAll: number; withCause: number }>();

  constructor(private readonly world: World) {}

  /** Call this once a second. `hasLeader` is true if the process that holds the lock is running. */
  observe(hasLeader: boolean): string | undefined {
    const { nomad, marks, faults, timeline } = this.world;
    if (this.world.scenario.fullSyncIntervalsMs === undefined) return undefined;
    const marked = marks.allocations;
    for (const one of nomad.allocations)
      if (servesCallers(one, timeline.nowMs) && !marked.includes(one)) this.#lastServedAtMs.set(one, timeline.nowMs);
    const passedMs = hasLeader && !CONSUL_FAULTS.some((kind) => faults.has(kind)) ? 1_000 : 0;
    const before = this.#markedMs;
    this.#markedMs = new Map();
    for (const one of marked) {
      const { inAll = 0, withCause = 0 } = before.get(one) ?? {};
      const cause = this.#causeToRemove(one);
      this.#markedMs.set(one, { inAll: inAll + passedMs, withCause: cause && passedMs ? withCause + passedMs : 0 });
      if (inAll > MAX_MARKED_MS) return `${one.label} stays out of rotation`;
      if (cause && withCause > REMOVAL_MS) return `${one.label} stays out of rotation although ${cause}`;
    }
    return undefined;
  }

  markViolation(allocation: Allocation): string | undefined {
    const { nomad, marks } = this.world;
    const group = nomad.groupOf(allocation);
    if (marks.allocations.some((one) => one !== allocation && nomad.groupOf(one) === group))
      return `${allocation.label} is the second marked allocation of its group`;
    return this.#servesAlone(allocation) ? `${allocation.label} is marked, although nothing else serves` : undefined;
  }

  /** A move off a faulty node goes ahead if its mark fails, unless the job is only selected. */
  stopViolation({ allocation, isOffGoodNode }: Stop): string | undefined {
    const { nomad, marks, faults } = this.world;
    const { group, client } = allocation.placed;
    const siblings = nomad.live(nomad.groupOf(allocation)).filter((one) => one !== allocation);
    if (siblings.some((one) => marks.allocations.includes(one)))
      return `${allocation.label} is stopped while a sibling is marked`;
    const { isSelected, followsRanks, leavesBadHosts } = group.job;
    const hasOwnKey = !isSelected || leavesBadHosts || (followsRanks && !group.hasNoPolicy);
    const isFaulty = hasOwnKey && (!isOffGoodNode || faults.isDead(client) || faults.has("slow node", client));
    if (group.shutdownDelayMs !== 0 || isWorker(allocation) || siblings.length === 0 || isFaulty) return undefined;
    const markedForMs = marks.markedForMs(allocation);
    return markedForMs < CALLER_NOTICE_MS
      ? `${allocation.label} is stopped ${markedForMs / 1_000} s after its mark`
      : undefined;
  }

  #causeToRemove(allocation: Allocation): string | undefined {
    const { nomad, pause, timeline } = this.world;
    const { job, name } = allocation.placed.group;
    const deployment = nomad.deployments.get(job);
    if (timeline.nowMs < pause.untilMs) return "the moves are paused";
    if (deployment?.isActive && deployment.covers(name)) return "its group is being deployed";
    return this.#servesAlone(allocation) ? "nothing else serves" : undefined;
  }

  #servesAlone(allocation: Allocation): boolean {
    const { nomad, timeline } = this.world;
    const hasServed = (one: Allocation) =>
      timeline.nowMs - (this.#lastServedAtMs.get(one) ?? -Infinity) <= UNNOTICED_MS;
    const siblings = nomad.allocations.filter(
      (one) => one !== allocation && one.placed.group === allocation.placed.group,
    );
    return servesCallers(allocation, timeline.nowMs) && !siblings.some(hasServed);
  }
}
