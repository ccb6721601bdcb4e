/**
 * Safety: the stops never take more than one of a group's serving allocations at a time. The caller asks for passing
 * instances, so Consul also withholds those on a node with a warning.
 */
import type { Allocation } from "../allocation.js";
import { servesCallers } from "../registry.js";
import type { World } from "../world.js";
import { type Stop, UNNOTICED_MS } from "./safety.js";

export class OneAtATime {
  readonly #hasServed = new Set<Allocation>();
  readonly #lastWithheldAtMs = new Map<Allocation, number>();
  /** The allocations that served when they were stopped. */
  readonly #taken: Allocation[] = [];

  constructor(private readonly world: World) {}

  /** Call this once a second. */
  observe(): void {
    const { nomad, faults, timeline } = this.world;
    for (const one of nomad.allocations.filter(({ isLive }) => isLive)) {
      const { group, client } = one.placed;
      const hasWarning = group.checks !== "nomad" && faults.has("warnings near the database", client);
      if (!hasWarning && servesCallers(one, timeline.nowMs)) this.#hasServed.add(one);
      else this.#lastWithheldAtMs.set(one, timeline.nowMs);
    }
  }

  /** Call this once for each stop. */
  violation({ allocation, atMs }: Stop): string | undefined {
    if (atMs - (this.#lastWithheldAtMs.get(allocation) ?? atMs) <= UNNOTICED_MS) return undefined;
    const missing = this.#taken.find((one) => one.placed.group === allocation.placed.group && this.#isMissing(one));
    this.#taken.push(allocation);
    return missing && `${allocation.label} is stopped, although nothing serves in place of ${missing.label}`;
  }

  /** The rule does not wait for a replacement on a bad node, nor for one that scaling has removed. */
  #isMissing(allocation: Allocation): boolean {
    const { nomad, faults } = this.world;
    const { next, isLive, placed } = allocation;
    if (next !== undefined) return !this.#hasServed.has(next) && this.#isMissing(next);
    return (
      nomad.groupOf(allocation).newest.includes(allocation) && !(isLive && faults.has("lossy node", placed.client))
    );
  }
}
