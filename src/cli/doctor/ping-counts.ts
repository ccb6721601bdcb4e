/**
 * Counts the small pings or the handshakes to one member. It tells their loss from an interruption, such as a restart
 * of the agent, because that is an event and no rate. Pure.
 */
import type { LossCounts } from "../../beacon/diagnosis/detect/loss-window.js";

/** A run of lost pings. Retries repeat a flow on a dead path, so only different flows show a silence. */
interface Run {
  lost: number;
  flows: Set<number>;
  durationMs: number;
}

/** A member does not answer if it has lost this many flows in a row. */
export const FLOWS_FOR_SILENCE = 8;
/** A run of this many flows is an interruption, unless the member's other loss makes it this likely in the test. */
const MIN_INTERRUPTION_FLOWS = 4;
const MAX_INTERRUPTION_P_VALUE = 0.01;

export class PingCounts {
  readonly #all = { sent: 0, lost: 0 };
  readonly #longRuns = new Set<Run>();
  #run: Run | undefined;
  #repliedAtMs: number | undefined;

  add(flow: number, isLost: boolean, atMs: number): void {
    this.#all.sent += 1;
    if (isLost) {
      this.#all.lost += 1;
      this.#run ??= { lost: 0, flows: new Set(), durationMs: 0 };
      this.#run.lost += 1;
      if (this.#run.flows.add(flow).size >= MIN_INTERRUPTION_FLOWS) this.#longRuns.add(this.#run);
    }
    this.#repliedAtMs ??= atMs;
    if (this.#run !== undefined) this.#run.durationMs = atMs - this.#repliedAtMs;
    if (!isLost) [this.#run, this.#repliedAtMs] = [undefined, atMs];
  }

  get isSilent(): boolean {
    return (this.#run?.flows.size ?? 0) >= FLOWS_FOR_SILENCE;
  }

  /** The counts leave the interruptions out, unless the member is still silent. */
  get counts(): LossCounts {
    return this.#without(this.isSilent ? [] : this.interruptions);
  }

  get interruptions(): readonly Run[] {
    const runs = [...this.#longRuns];
    const { sent, lost } = this.#without(runs);
    const ratio = (lost + 1) / (sent + 2);
    return runs.filter(({ flows }) => this.#all.sent * ratio ** flows.size < MAX_INTERRUPTION_P_VALUE);
  }

  #without(runs: readonly Run[]): LossCounts {
    const left = runs.reduce((sum, { lost }) => sum + lost, 0);
    return { sent: this.#all.sent - left, lost: this.#all.lost - left };
  }
}
