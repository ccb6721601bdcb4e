/** Puts the counters that the nodes signed beside a finding. They explain it, and never change its level. Pure. */
import type { NodeView } from "../../trust/node-view.js";
import { endsOf, type LinkIssue } from "../link-issue.js";
import type { Place } from "../places.js";
import type { NodeCounters } from "./words.js";

/** A counter rose with a fault only if it began to rise within this time after the fault's start. */
export const RISE_WINDOW_MS = 300_000;
/** The last rise can be this much older than the start, which the links tell only roughly. */
const START_TOLERANCE_MS = 60_000;
const MAX_CAUSES_PER_NODE = 3;

/** Adds the reports of the finding's node, or else those of the ends of its worst link. */
export function withCounters<Finding extends Place & { worst?: LinkIssue; sinceMs?: number }>(
  finding: Finding,
  viewOf: (node: string) => NodeView | undefined,
): Finding {
  const { scope, nodes, worst, sinceMs } = finding;
  if (worst === undefined || sinceMs === undefined) return finding;
  const counters = (scope === "host" ? nodes : endsOf(worst).toSorted()).flatMap((node): NodeCounters[] => {
    const { counters: report, issuedAtMs = 0 } = viewOf(node)?.state?.record ?? {};
    if (report === undefined) return [];
    const causes = report.causes
      .filter((cause) => cause.untilMs >= sinceMs - START_TOLERANCE_MS)
      // Refused sends explain only their own link, whenever their count began, because a restart resets it.
      .filter(({ peer, ...cause }) =>
        peer === undefined ? cause.sinceMs <= sinceMs + RISE_WINDOW_MS : endsOf(worst).includes(peer),
      )
      .slice(0, MAX_CAUSES_PER_NODE);
    // A record from before the fault rules nothing out, and neither do two nodes for a whole network.
    const rulesOut = issuedAtMs > sinceMs && (scope === "host" || scope === "link");
    return causes.length > 0 || rulesOut ? [{ node, read: report.read, causes }] : [];
  });
  return counters.length === 0 ? finding : { ...finding, counters };
}

/** Returns the newest report of each node. A cause stays, also if the node has stopped signing it. */
export function mergeCounters(before: readonly NodeCounters[] = [], now: readonly NodeCounters[] = []): NodeCounters[] {
  const merged = new Map(before.map((report) => [report.node, report]));
  for (const report of now) {
    const all = [...(merged.get(report.node)?.causes ?? []), ...report.causes];
    const causes = [...new Map(all.map((cause) => [`${cause.counter} ${cause.device}`, cause])).values()];
    merged.set(report.node, { ...report, causes: causes.slice(0, MAX_CAUSES_PER_NODE) });
  }
  // The worst link of a wide fault changes, so the nodes are limited to the two ends of one link.
  return [...merged.values()].sort((a, b) => Number(b.causes.length > 0) - Number(a.causes.length > 0)).slice(0, 2);
}

/** Identifies the reports without their counts and times, because a rising count must cause no write to Consul. */
export function countersSubject(reports: readonly NodeCounters[] = []): string {
  return reports
    .map(({ node, causes }) => [node, ...causes.map((one) => `${one.counter} ${one.device}`)].join())
    .join(";");
}
