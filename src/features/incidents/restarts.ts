import { RESTART_WAIT_MS } from "../../beacon/incidents/waits.js";
import type { NodeView } from "../../beacon/trust/node-view.js";

/** A sidecar that stops for an update deletes its records, so its node looks as if it had never had one. */
export class Restarts {
  /** Each of these nodes was first and last seen without a sidecar at these monotonic times. */
  readonly #absences = new Map<string, { firstMs: number; lastMs: number }>();
  #updatedAtMs = Number.NEGATIVE_INFINITY;

  /** Returns the members of the cluster whose sidecar may be restarting. */
  update(nodes: readonly NodeView[], nowMs: number): Set<string> {
    for (const [name, { lastMs }] of this.#absences)
      if (nowMs - lastMs > RESTART_WAIT_MS.started) this.#absences.delete(name);
    // A writer often takes over because of a restart, which can be over before its first round.
    const isFirstRound = nowMs - this.#updatedAtMs > RESTART_WAIT_MS.started;
    this.#updatedAtMs = nowMs;
    for (const { name } of nodes.filter(({ alive }) => alive === undefined || (alive && isFirstRound)))
      this.#absences.set(name, { firstMs: this.#absences.get(name)?.firstMs ?? nowMs, lastMs: nowMs });
    const recent = [...this.#absences].filter(([, { firstMs }]) => nowMs - firstMs < RESTART_WAIT_MS.stopped);
    return new Set(recent.map(([name]) => name));
  }
}
