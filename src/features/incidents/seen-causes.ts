/**
 * Remembers the causes of recent faults. Nodes sign a cause only while its fault lasts. A fault that ends while it is still
 * being located becomes an incident from the signed history, which has no causes. It does no I/O.
 */
import { mergeCounters } from "../../beacon/diagnosis/causes/counters.js";
import type { EndedFault, Fault } from "../../beacon/diagnosis/summary/faults.js";
import { relationOf } from "../../beacon/incidents/relation.js";

/** An ended fault has become an incident well within this time. */
const FORGET_AFTER_MS = 600_000;

export class SeenCauses {
  /** Keyed by the fault's kind and place. */
  readonly #seen = new Map<string, { fault: Fault; atMs: number }>();

  /** Takes the faults of one round. The returned function gives an ended fault the causes that were seen while it lasted. */
  update(present: readonly Fault[], nowMs: number): (ended: EndedFault) => EndedFault {
    for (const [key, { atMs }] of this.#seen) if (Math.abs(nowMs - atMs) > FORGET_AFTER_MS) this.#seen.delete(key);
    for (const fault of present) {
      const { kind, scope, nodes, counters = [] } = fault.finding;
      if (counters.some(({ causes }) => causes.length > 0))
        this.#seen.set([kind, scope, ...nodes.toSorted()].join(" "), { fault, atMs: nowMs });
    }
    return (ended) => {
      const counters = this.#seen
        .values()
        .filter(({ fault, atMs }) => atMs >= ended.sinceMs && (fault.finding.sinceMs ?? atMs) <= ended.untilMs)
        .filter(({ fault }) => ["same", "wider"].includes(relationOf(ended, fault) ?? ""))
        .reduce((all, { fault }) => mergeCounters(all, fault.finding.counters), mergeCounters());
      return counters.length === 0 ? ended : { ...ended, finding: { ...ended.finding, counters } };
    };
  }
}
