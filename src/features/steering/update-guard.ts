/**
 * Keeps the placement leader from changing a client that a stuck job holds. The change would make Nomad evaluate that
 * job, and so resume its failed or rejected update. The ranks and the eligibility share one guard.
 */
import type { FindStuckJobs } from "../../agents/nomad/steering/stuck-job-finder.js";
import { type Hold, type HoldableClient, holdsOn, type StuckJob } from "../../agents/nomad/steering/stuck-job.js";
import type { Clock } from "../../runtime/clock.js";

/** A change that still waits is proposed again in each round, and so well within this time. */
const WAITING_TTL_MS = 30_000;

export interface UpdateGuardDeps {
  stuckJobs: FindStuckJobs;
  clock: Pick<Clock, "monoMs">;
}

export class UpdateGuard {
  #stuck: readonly StuckJob[] = [];
  /** The clients whose change was refused, with the monotonic time of the last refusal. */
  readonly #waiting = new Map<string, { client: HoldableClient; atMs: number }>();

  constructor(private readonly deps: UpdateGuardDeps) {}

  /**
   * Returns the holds on the clients that are about to be changed. Call it just before the change. A client tells the
   * servers of new metadata 5 to 10 s later, so a deployment that fails within that time is missed. Rejects with
   * NomadError, and nothing may be changed then.
   */
  async check(clients: readonly HoldableClient[], signal: AbortSignal): Promise<Hold[]> {
    if (clients.length === 0) return [];
    const holds = holdsOn(clients, await this.stuckJobs(signal));
    const atMs = this.deps.clock.monoMs();
    for (const { id } of clients) this.#waiting.delete(id);
    for (const client of holds.flatMap((hold) => hold.clients)) this.#waiting.set(client.id, { client, atMs });
    return holds;
  }

  /** Rejects with NomadError. */
  async stuckJobs(signal: AbortSignal): Promise<readonly StuckJob[]> {
    this.#stuck = await this.deps.stuckJobs({ signal });
    return this.#stuck;
  }

  /** Returns the holds that keep a change waiting. */
  holds(): Hold[] {
    const monoMs = this.deps.clock.monoMs();
    for (const [id, { atMs }] of this.#waiting) if (monoMs - atMs > WAITING_TTL_MS) this.#waiting.delete(id);
    const clients = [...this.#waiting.values()].map(({ client }) => client);
    return holdsOn(clients, this.#stuck);
  }
}
