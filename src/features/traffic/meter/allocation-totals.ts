/** Sums the ledger's entries by local allocation, so that a run record has the same bytes and marks as the bill. */
import { addTraffic, joinTrafficMarks, type MarkedTraffic } from "../../../beacon/proofs/proof-record.js";
import { isBilledToJob, type LedgerEntry } from "../reports/traffic-ledger.js";

/** An ended allocation's total is needed until its run record is signed. The limit is far above what ends in that time. */
const MAX_ENDED_TOTALS = 1_000;

export class AllocationTotals {
  /** Keyed by allocation ID, with the least recently counted allocation first. */
  readonly #totals = new Map<string, MarkedTraffic>();

  /** Returns a copy, which callers can compare with a later one. If nothing was counted, the traffic is unknown. */
  snapshot(): ReadonlyMap<string, MarkedTraffic> {
    return new Map([...this.#totals].filter(([, total]) => total.meteredMs + total.bytesIn + total.bytesOut > 0));
  }

  add(entries: readonly LedgerEntry[], liveAllocations: number): void {
    for (const { of, bytesIn, bytesOut, meteredMs } of entries) {
      if (!isBilledToJob(of)) continue;
      const { id } = of.allocation;
      const added = { bytesIn, bytesOut, meteredMs };
      const before = this.#totals.get(id);
      this.#totals.delete(id);
      this.#totals.set(id, { ...(addTraffic(before, added) ?? added), ...joinTrafficMarks(before, of.allocation) });
    }
    for (const id of this.#totals.keys())
      if (this.#totals.size > liveAllocations + MAX_ENDED_TOTALS) this.#totals.delete(id);
  }
}
