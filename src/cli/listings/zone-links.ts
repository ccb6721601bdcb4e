/** Renders `cluster links --by zone` as a table and as JSON (schemas/cluster-links-by-zone.schema.json). */
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import type { ZoneLinks } from "../../beacon/quality/zones/zone-links.js";
import type { DependencyOutage } from "../../beacon/trust/node-view.js";
import { documentHeader } from "../faults/outages.js";
import { type Columns, layOutTable, renderTableWithNotes, type TableOptions } from "../terminal/columns.js";
import { formatMs, formatOrDash, formatPercent, formatRoundedPercent } from "../terminal/format-values.js";
import { undefinedToNull } from "../terminal/printable.js";
import { roundRatio } from "./link-document.js";
import { INEXACT_NOTE } from "./link-list.js";

/** Renders the table without a trailing newline. A pipe gets no marks or notes, because programs read its numbers. */
export function zoneLinksTable(pairs: readonly ZoneLinks[], options: TableOptions): string {
  if (pairs.length === 0) return "No link is measured yet.";
  const isTerminal = options.columns !== Infinity;
  const latency = ({ latencyUs, lossRatio, isExact }: ZoneLinks, which: "median" | "worst") => {
    if (latencyUs === undefined) return lossRatio?.median === 1 ? KINDS["no-answer"].words.short : undefined;
    return `${isTerminal && !isExact ? "≤" : ""}${formatMs(latencyUs[which] / 1_000)}`;
  };
  const loss = (ratio: number | undefined) => formatOrDash(ratio, isTerminal ? formatRoundedPercent : formatPercent);
  const columns: Columns<ZoneLinks> = {
    zone: { isLeftAligned: true, shrinkOrder: 1 },
    peerZone: { heading: "PEER ZONE", isLeftAligned: true, shrinkOrder: 2 },
    links: { cell: ({ links }) => String(links), dropOrder: 1 },
    latency: { cell: (pair) => latency(pair, "median") },
    "worst latency": { cell: (pair) => latency(pair, "worst"), dropOrder: 2 },
    loss: { cell: ({ lossRatio }) => loss(lossRatio?.median) },
    "worst loss": { cell: ({ lossRatio }) => loss(lossRatio?.worst), dropOrder: 3 },
  };
  return renderTableWithNotes(
    layOutTable(columns, pairs, options),
    isTerminal && pairs.some(({ isExact }) => !isExact) && INEXACT_NOTE,
    isTerminal &&
      pairs.some(({ peerZone }) => peerZone === undefined) &&
      "- nodes without a zone: set `zone` in Consul's node_meta",
  );
}

export function zoneLinksDocument(pairs: readonly ZoneLinks[], silent: readonly DependencyOutage[] = []) {
  return {
    ...documentHeader(silent),
    zoneLinks: pairs.map(({ zone, peerZone, links, latencyUs, lossRatio, isExact }) =>
      undefinedToNull({
        zone,
        peerZone,
        links,
        latency: latencyUs && { ms: latencyUs.median / 1_000, worstMs: latencyUs.worst / 1_000, exact: isExact },
        loss: lossRatio && { ratio: roundRatio(lossRatio.median), worstRatio: roundRatio(lossRatio.worst) },
      }),
    ),
  };
}
