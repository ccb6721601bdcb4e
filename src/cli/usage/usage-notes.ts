/** Words what a bill does not cover, for the terminal, CSV and the web UI. */
import { groupBy } from "../../base/group-by.js";
import { formatTimeSpan } from "../../base/text/time-text.js";
import type { Missing, MissingReason } from "../../features/traffic/bill/coverage.js";

const REASONS: Record<MissingReason, string> = {
  "no-reports": "no stored report begins in this time",
  "not-stored": "no report of this time is stored",
  "hours-only": "release 0.5 and earlier keep no monthly total",
  stopped: "the sidecar has stopped",
  "other-jobs": "the monthly total has too many jobs to list them all",
  gap: "not counted, or not stored",
  "not-started": "before the first report",
  left: "left the cluster",
};

export const ROW_LABELS = { remainder: "(remainder)", "other-jobs": "(other jobs)" } as const;

export type MissingEntry = ReturnType<typeof missingEntries>[number];

/** Joins the nodes that lack the same time for the same reason. The longest losses come first. */
export function missingEntries(missing: readonly Missing[]) {
  // Under an autoscaler, nodes begin and leave all the time.
  const weight = ({ reason, missingMs }: Missing) => (reason === "left" || reason === "not-started" ? 0 : missingMs);
  const sorted = missing.toSorted((a, b) => weight(b) - weight(a));
  return groupBy(sorted, (one) => [one.datacenter, one.reason, one.fromMs, one.untilMs, one.missingMs].join()).map(
    (group) => {
      const [{ datacenter, reason, fromMs, untilMs, missingMs }] = group;
      const [from, until] = [new Date(fromMs).toISOString(), new Date(untilMs).toISOString()];
      return { nodes: group.map(({ node }) => node), datacenter, from, until, missingMs, reason };
    },
  );
}

export function missingText({ nodes, from, until, missingMs, reason }: MissingEntry, maxNodes = Infinity): string {
  const time =
    missingMs < Date.parse(until) - Date.parse(from)
      ? `${formatTimeSpan(missingMs)} between ${shortTime(from)} and ${shortTime(until)}`
      : `${shortTime(from)} to ${shortTime(until)}`;
  return `${nodeList(nodes, maxNodes)}: ${time} (${REASONS[reason]})`;
}

export function assumedJoblessText(nodes: readonly string[], maxNodes: number): string {
  return (
    `${nodeList(nodes.toSorted(), maxNodes)}. A Consul server without a sidecar is assumed to run no jobs. ` +
    "To be sure, use a Consul token that can read the service nomad-client."
  );
}

function nodeList(nodes: readonly string[], maxNodes: number): string {
  return nodes.slice(0, maxNodes).join(", ") + (nodes.length > maxNodes ? ` and ${nodes.length - maxNodes} more` : "");
}

export function shortTime(isoTime: string): string {
  return isoTime.slice(0, 19).replace("T", " ");
}

/** Rounds to cents, but keeps three digits of an amount below a dollar. */
export function formatAmount(usd: number): string {
  const digits = usd >= 1 || usd === 0 ? {} : { minimumSignificantDigits: 3, maximumSignificantDigits: 3 };
  return usd.toLocaleString("en", { style: "currency", currency: "USD", ...digits });
}
