/** Models the deployment of one version of a job. Each group that it covers has its own progress deadline. */
import { MINUTE_MS } from "./generate.js";

const PROGRESS_DEADLINE_MS = 10 * MINUTE_MS;

export class Deployment {
  status: "running" | "paused" | "successful" | "failed" = "running";
  readonly #progress = new Map<string, { healthy: number; atMs: number }>();

  /** A deployment covers all groups, unless Nomad has opened it for one group that it cannot place. */
  constructor(
    readonly beganAtMs: number,
    private readonly unplacedGroup?: string,
  ) {}

  covers(group: string): boolean {
    return this.unplacedGroup === undefined || this.unplacedGroup === group;
  }

  get isActive(): boolean {
    return this.status === "running" || this.status === "paused";
  }

  /** A finished group keeps its deadline, which applies again if the group loses an allocation. */
  isPastDeadline(group: string, nowMs: number): boolean {
    // A group's deadline begins with its first allocation.
    if (this.unplacedGroup !== undefined) return false;
    return nowMs - (this.#progress.get(group)?.atMs ?? this.beganAtMs) > PROGRESS_DEADLINE_MS;
  }

  advance(groups: readonly { name: string; count: number; healthy: number }[], nowMs: number): void {
    for (const { name, healthy } of groups)
      if (healthy > (this.#progress.get(name)?.healthy ?? 0)) this.#progress.set(name, { healthy, atMs: nowMs });
    const unfinished = groups.filter(({ name, count, healthy }) => this.covers(name) && healthy < count);
    if (unfinished.length === 0) this.status = "successful";
    else if (unfinished.some(({ name }) => this.isPastDeadline(name, nowMs))) this.status = "failed";
  }
}
