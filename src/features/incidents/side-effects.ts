/**
 * Holds back the faults that a lossy boundary brings with it, so that the boundary's incident is the only one. Each is
 * reported if it outlasts its wait, or the loss.
 */
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { isSeenByAllMeasurers } from "../../beacon/diagnosis/summary/watched-hosts.js";
import { HEAVY_LOSS_RATIO, isEffectOfLoss } from "../../beacon/incidents/relation.js";
import { LINK_WAIT_MS, LOCATING_MS } from "../../beacon/incidents/waits.js";
import type { LinkView } from "../../beacon/quality/links.js";
import type { NodeView } from "../../beacon/trust/node-view.js";

export class SideEffectWaits {
  /** The monotonic time since which each fault has been present without a break. */
  #firstSeenMs = new Map<string, number>();

  /** Takes the faults of one round. The returned function says whether a fault must still wait. */
  update(
    present: readonly Fault[],
    { nodes, links, nowMs }: { nodes: readonly NodeView[]; links: readonly LinkView[]; nowMs: number },
    monoMs: number,
  ) {
    const firstSeenMs = new Map(present.map(keyOf).map((key) => [key, this.#firstSeenMs.get(key) ?? monoMs]));
    this.#firstSeenMs = firstSeenMs;
    const heavy = present.length === 0 ? [] : linksWithHeavyLoss(links, nowMs - LINK_WAIT_MS.max);
    const shared = endsOfSharedLoss(heavy);
    const waitedMs = (fault: Fault): number => monoMs - (firstSeenMs.get(keyOf(fault)) ?? monoMs);
    const waitMs = (fault: Fault): number => {
      const { finding, condition } = fault;
      const isConfirmedByConsul = condition !== undefined && condition !== "silent";
      const isLocal = finding.scope === "link" || (finding.scope === "host" && finding.kind !== "loss");
      if (isConfirmedByConsul || !isLocal || !isEffectOfLoss(finding)) return 0;
      const isOfLossyNode = finding.scope === "host" && heavy.some((ends) => ends.includes(finding.nodes[0] ?? ""));
      if (!finding.nodes.every((node) => shared.has(node))) return isOfLossyNode ? LINK_WAIT_MS.short : 0;
      // A link counts as flapping for as long as the loss lasts.
      if (finding.kind === "flapping") return Infinity;
      // A loss that has been a link's own from its start may be the first news. Others are slow to notice a repair.
      const ageMs = nowMs - (finding.sinceMs ?? nowMs);
      const isFirstNews = finding.kind === "loss" && ageMs - waitedMs(fault) < LOCATING_MS;
      return isFirstNews ? LINK_WAIT_MS.check : LINK_WAIT_MS.max;
    };
    // Handshakes show a lossy boundary sooner than the links do, but only from one of its sides.
    const awaitsLinks = ({ finding }: Fault): boolean =>
      nowMs - (finding.sinceMs ?? 0) < LINK_WAIT_MS.check && !isSeenByAllMeasurers(finding, nodes);
    return (fault: Fault): boolean =>
      fault.finding.hint?.type === "target-host" ? awaitsLinks(fault) : waitedMs(fault) < waitMs(fault);
  }
}

/** Returns the two ends of each link that has had heavy loss since `afterMs`. */
function linksWithHeavyLoss(links: readonly LinkView[], afterMs: number): string[][] {
  return links
    .filter(({ fromA, fromB }) =>
      [...(fromA?.report.faults ?? []), ...(fromB?.report.faults ?? [])].some(
        ({ what, lossRatio = 0, untilMs = Infinity }) =>
          what === "loss" && lossRatio >= HEAVY_LOSS_RATIO && untilMs > afterMs,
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
