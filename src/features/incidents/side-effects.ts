/**
 * Holds back the faults that a lossy boundary brings with it, so that the boundary's incident is the only one. Each is
 * reported if it outlasts its wait, or the loss. A new writer begins the waits again, so a lossy link beside a lossy
 * node can go unreported if the writer keeps changing while it lasts.
 */
import { FAR_WORSE_FACTOR } from "../../beacon/diagnosis/evidence/link-state.js";
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { isSeenByAllMeasurers } from "../../beacon/diagnosis/summary/watched-hosts.js";
import { DISRUPTIVE_LOSS_RATIO, isExplainedByLoss, relationOf } from "../../beacon/incidents/relation.js";
import { LINK_WAIT_MS, LOCATING_MS } from "../../beacon/incidents/waits.js";
import type { LinkView } from "../../beacon/quality/links.js";
import type { NodeView } from "../../beacon/trust/node-view.js";

export class SideEffectWaits {
  /** The monotonic time since which each fault has been present without a break. */
  #firstSeenMs = new Map<string, number>();
  /** The recent losses of more than one link, each with the monotonic time at which it was last present. */
  readonly #widerLosses = new Map<string, { loss: Fault; seenAtMs: number }>();

  /** Takes the faults of one round. The returned function says whether a fault must still wait. */
  update(
    present: readonly Fault[],
    { nodes, links, nowMs }: { nodes: readonly NodeView[]; links: readonly LinkView[]; nowMs: number },
    monoMs: number,
  ) {
    const firstSeenMs = new Map(present.map(keyOf).map((key) => [key, this.#firstSeenMs.get(key) ?? monoMs]));
    this.#firstSeenMs = firstSeenMs;
    this.#noteWiderLosses(present, monoMs);
    const heavy = present.length === 0 ? [] : linksWithHeavyLoss(links, nowMs - LINK_WAIT_MS.max);
    const shared = endsOfSharedLoss(heavy);
    const waitedMs = (fault: Fault): number => monoMs - (firstSeenMs.get(keyOf(fault)) ?? monoMs);
    const waitMs = (fault: Fault): number => {
      const { finding, condition } = fault;
      const isConfirmedByConsul = condition !== undefined && condition !== "silent";
      if (isConfirmedByConsul || (finding.scope === "host" && finding.kind === "loss")) return 0;
      if (!heavy.some((ends) => isExplainedByLoss(finding, { nodes: ends }))) return 0;
      if (!finding.nodes.every((node) => shared.has(node))) return finding.scope === "host" ? LINK_WAIT_MS.short : 0;
      // A link counts as flapping for as long as the loss lasts.
      if (finding.kind === "flapping") return Infinity;
      if (finding.kind !== "loss") return LINK_WAIT_MS.max;
      // A link whose loss was a part of a wider one may only be slow to notice the repair.
      const wasHidden = nowMs - (finding.sinceMs ?? nowMs) - waitedMs(fault) >= LOCATING_MS;
      return wasHidden && this.#wasPartOfWiderLoss(fault) ? LINK_WAIT_MS.max : LINK_WAIT_MS.check;
    };
    // Handshakes show a lossy boundary sooner than the links do, but only from one of its sides.
    const awaitsLinks = ({ finding }: Fault): boolean =>
      nowMs - (finding.sinceMs ?? 0) < LINK_WAIT_MS.check && !isSeenByAllMeasurers(finding, nodes);
    return (fault: Fault): boolean =>
      fault.finding.hint?.type === "target-host" ? awaitsLinks(fault) : waitedMs(fault) < waitMs(fault);
  }

  #noteWiderLosses(present: readonly Fault[], monoMs: number): void {
    for (const loss of present.filter(({ finding }) => finding.kind === "loss" && finding.scope !== "link"))
      this.#widerLosses.set(keyOf(loss), { loss, seenAtMs: monoMs });
    for (const [key, { seenAtMs }] of this.#widerLosses)
      if (monoMs - seenAtMs > LINK_WAIT_MS.max) this.#widerLosses.delete(key);
  }

  #wasPartOfWiderLoss(fault: Fault): boolean {
    const ratioOf = ({ finding }: Fault): number => finding.worst?.lossRatio ?? 0;
    return [...this.#widerLosses.values()].some(
      ({ loss }) => relationOf(fault, loss) === "narrower" && ratioOf(fault) < FAR_WORSE_FACTOR * ratioOf(loss),
    );
  }
}

/** Returns the two ends of each link that has had heavy loss since `afterMs`. */
function linksWithHeavyLoss(links: readonly LinkView[], afterMs: number): string[][] {
  return links
    .filter(({ fromA, fromB }) =>
      [...(fromA?.report.faults ?? []), ...(fromB?.report.faults ?? [])].some(
        ({ what, lossRatio = 0, untilMs = Infinity }) =>
          what === "loss" && lossRatio >= DISRUPTIVE_LOSS_RATIO && untilMs > afterMs,
      ),
    )
    .map(({ a, b }) => [a.name, b.name]);
}

/** If both ends of a lossy link have another one, no single node explains the loss. */
function endsOfSharedLoss(heavy: readonly string[][]): Set<string> {
  const counts = new Map<string, number>();
  for (const node of heavy.flat()) counts.set(node, (counts.get(node) ?? 0) + 1);
  return new Set(heavy.filter((ends) => ends.every((node) => (counts.get(node) ?? 0) > 1)).flat());
}

function keyOf({ finding: { kind, scope, nodes } }: Fault): string {
  return JSON.stringify([kind, scope, nodes.toSorted()]);
}
