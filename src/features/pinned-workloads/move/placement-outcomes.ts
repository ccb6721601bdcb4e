/**
 * Counts on which nodes the workloads that this sidecar placed ran or failed. The sidecar signs the counts in its node
 * record, and they feed into reputation (docs/explain/reputation.md). They are kept only in memory, so a restart resets
 * them.
 */
import { MAX_WORK_OUTCOMES, type WorkOutcome } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import type { MoveCause } from "../metrics.js";
import type { PlacedJob } from "./job-check.js";
import { STABLE_RUN_MS } from "./move-rules.js";

/** Only a node's newest outcomes are kept, so that a repaired node soon counts as good again. */
const MAX_OUTCOMES_PER_NODE = 64;
const OUTCOME_TTL_MS = 86_400_000;

interface TimedOutcome {
  monoMs: number;
  ran: boolean;
}

export interface PlacementOutcomesDeps {
  /** Returns a node's trusted public key in hex, or undefined if it has none. */
  keyOf: (node: string) => string | undefined;
  /** Returns this node's public key in hex. A node reports no outcomes about itself. */
  ownKey: () => string;
  clock: Pick<Clock, "monoMs">;
}

export class PlacementOutcomes {
  /** Keyed by the node's public key in hex. The newest outcome and the most recently updated node come last. */
  readonly #outcomes = new Map<string, readonly TimedOutcome[]>();

  constructor(private readonly deps: PlacementOutcomesDeps) {}

  /**
   * Records a success for `node` and a failure for each node in `insteadOf`. A workload that runs nowhere is never
   * recorded, because the workload itself may be broken.
   */
  recordRun(node: string, insteadOf: readonly string[]): void {
    this.#addOutcome(node, true);
    for (const failed of new Set(insteadOf)) this.#addOutcome(failed, false);
  }

  list(): WorkOutcome[] {
    const sinceMs = this.deps.clock.monoMs() - OUTCOME_TTL_MS;
    return [...this.#outcomes]
      .flatMap(([peerKey, all]) => {
        const recent = all.filter(({ monoMs }) => monoMs >= sinceMs);
        const ran = recent.filter((outcome) => outcome.ran).length;
        return recent.length === 0 || peerKey === this.deps.ownKey()
          ? []
          : [{ peerKey, ran, failed: recent.length - ran }];
      })
      .sort((a, b) => (a.peerKey < b.peerKey ? -1 : 1));
  }

  #addOutcome(node: string, ran: boolean): void {
    const key = this.deps.keyOf(node);
    if (key === undefined) return;
    const before = this.#outcomes.get(key) ?? [];
    this.#outcomes.delete(key);
    this.#outcomes.set(key, [...before, { monoMs: this.deps.clock.monoMs(), ran }].slice(-MAX_OUTCOMES_PER_NODE));
    const [oldest] = this.#outcomes.keys();
    if (this.#outcomes.size > MAX_WORK_OUTCOMES && oldest !== undefined) this.#outcomes.delete(oldest);
  }
}

/** Only moves with these causes count against the node that the workload left. */
const NODE_FAULT_CAUSES: ReadonlySet<MoveCause> = new Set(["failed", "unplaced", "node-failed"]);

/**
 * Records the outcome of a move once the workload has run stably on its new node. If it runs stably nowhere, the
 * workload itself is at fault and nothing is recorded.
 */
export class MoveOutcomes {
  readonly #moves = new Map<string, { to: string; failedOn: readonly string[] }>();

  constructor(private readonly outcomes: Pick<PlacementOutcomes, "recordRun">) {}

  recordMove(job: string, cause: MoveCause, from: string, to: string): void {
    const before = this.#moves.get(job)?.failedOn ?? [];
    if (NODE_FAULT_CAUSES.has(cause)) this.#moves.set(job, { to, failedOn: [...before, from] });
    else this.#moves.delete(job);
  }

  /** Records the moves whose workloads have become stable. `placed` must have all jobs that IBRL currently manages. */
  recordStableMoves(placed: readonly PlacedJob[], nowMs: number): void {
    for (const [job, { to, failedOn }] of this.#moves) {
      const now = placed.find(({ id }) => id === job);
      if (now?.meta.placed.node !== to) {
        this.#moves.delete(job); // The job was stopped, or another sidecar has moved it.
        continue;
      }
      const [newest] = now.allocations;
      if (newest?.clientStatus !== "running" || nowMs - newest.createdAtMs < STABLE_RUN_MS) continue;
      this.outcomes.recordRun(to, failedOn);
      this.#moves.delete(job);
    }
  }

  forget(): void {
    this.#moves.clear();
  }
}
