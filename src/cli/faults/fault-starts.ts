/** Relates the start of a fault to the starts of its links, so that all outputs give the same times. Pure. */
import { formatUtcTime } from "../../base/text/time-text.js";
import { DETECTION_SPREAD_MS } from "../../beacon/diagnosis/evidence/network.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { linkNameText } from "../../beacon/diagnosis/wording.js";

/** The links of a bad fault date its start within this time of each other, unless its test is rare. */
const BAD_FAULT_TOLERANCE_MS = 30_000;

type FaultScope = Pick<Finding, "scope" | "nodes"> & { sides?: readonly Pick<Finding, "nodes">[] | null | undefined };

export function isWithinScope(fault: FaultScope, from: string, to: string): boolean {
  if (fault.scope === "link") return fault.nodes.includes(from) && fault.nodes.includes(to);
  const groups = fault.sides ?? [fault];
  return fault.scope === "cluster" || groups.every(({ nodes }) => nodes.includes(from) || nodes.includes(to));
}

/** Returns by how much a link's time can differ from that of its fault, and still stand for the same moment. */
export function toleranceMsOf({ kind, level }: Pick<Finding, "kind" | "level">): number {
  return level === "bad" && !KINDS[kind].isTestedRarely ? BAD_FAULT_TOLERANCE_MS : DETECTION_SPREAD_MS;
}

/** Gives the issue the nearest start of a fault that it belongs to. A link that failed at another time keeps its own. */
export function withStartOfFault(issue: LinkIssue, faults: readonly Finding[]): LinkIssue {
  const { sinceMs, from, to } = issue;
  if (sinceMs === undefined) return issue;
  const distanceMs = (fault: Finding): number => Math.abs((fault.sinceMs ?? Infinity) - sinceMs);
  const [nearest] = faults
    .filter((fault) => distanceMs(fault) <= toleranceMsOf(issue) && fault.kind === issue.kind)
    .filter((fault) => isWithinScope(fault, from.name, to.name))
    .sort((a, b) => distanceMs(a) - distanceMs(b));
  return { ...issue, sinceMs: nearest?.sinceMs ?? sinceMs };
}

/** Returns the sentence for an ongoing fault that most of its links have had only since later than the first. */
export function spreadText(finding: Finding, verdict: ClusterHealth, nowMs: number): string | undefined {
  if (finding.scope === "link") return undefined;
  const issues = verdict[finding.level]
    .filter(({ kind, from, to }) => kind === finding.kind && isWithinScope(finding, from.name, to.name))
    .flatMap((issue) => (issue.sinceMs === undefined ? [] : { ...issue, sinceMs: issue.sinceMs }))
    .sort((a, b) => a.sinceMs - b.sinceMs);
  const [first] = issues;
  if (first === undefined) return undefined;
  const later = issues.filter(({ sinceMs }) => sinceMs - first.sinceMs > toleranceMsOf(finding));
  if (later[0] === undefined || later.length * 2 < issues.length) return undefined;
  const [since, spread] = [first, later[0]].map(({ sinceMs }) => formatUtcTime(sinceMs, nowMs));
  return `It showed on ${linkNameText(first)} at ${since} UTC, and on more links at ${spread} UTC.`;
}
