/** Words the list of nodes with which `hypercore install` ends. */
import { clusterHealthOf } from "../../../beacon/diagnosis/verdict.js";
import { measuredLinks } from "../../../beacon/quality/links.js";
import { hasEnoughProbesToJudge } from "../../../beacon/quality/peer-measurements.js";
import { isCurrent, type NodeView } from "../../../beacon/trust/node-view.js";
import type { TableOptions } from "../../terminal/columns.js";
import { metricsTable } from "../../listings/metrics-table.js";
import { joinLines } from "../../terminal/printable.js";
import { nodeWarnings } from "../../faults/outages.js";
import { verdictText } from "../../faults/status-line.js";
import { someNames } from "../../../base/text/figure-text.js";

/**
 * A node's latency is the median over its links. Just after the start, the only measured link can be that to a near
 * peer, so the listing leaves a node's values out until the links to all of its `probePeers` are measured.
 */
export function listingText(
  views: readonly NodeView[],
  probePeers: number,
  options: TableOptions,
  nowMs: number,
): string {
  const links = measuredLinks(views, nowMs);
  const measured = new Map<string, number>();
  for (const { a, b } of links.filter(hasEnoughProbesToJudge))
    for (const { name } of [a, b]) measured.set(name, (measured.get(name) ?? 0) + 1);
  const running = views.filter((view) => view.beacon !== undefined && isCurrent(view));
  const expected = Math.min(probePeers, running.length - 1);
  const early = running.map(({ name }) => name).filter((name) => (measured.get(name) ?? 0) < expected);
  const shown = views.map((view) => (early.includes(view.name) ? { ...view, network: {} } : view));
  const verdict = clusterHealthOf({ nodes: views, links, silent: [], nowMs });
  return (
    joinLines(
      verdictText(verdict, nowMs),
      nodeWarnings(views),
      early.length === 0
        ? []
        : `Some links of ${someNames(early)} are not measured yet. For their latency, run \`hypercore cluster metrics\` in two minutes.`,
    ) + `\n${metricsTable(shown, { ...options, verdict }, nowMs)}`
  );
}
