/** Diagnoses the present state of the cluster from its members and the faults that they signed. Pure. */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { type LinkView, measuredLinks } from "../quality/links.js";
import type { NodeView } from "../trust/node-view.js";
import { compareFindings, type Finding, findingsOf, isDecided, isFailedInConsul } from "./findings.js";
import { compareIssues, linkKeyOf, type LinkIssue, linkIssueOf } from "./link-issue.js";
import {
  type AcknowledgedFault,
  acknowledgedUntilMs,
  type HostDetails,
  hostDetailsOf,
  type Members,
  membersOf,
  type UnresponsiveHost,
  unresponsiveNodeFindings,
} from "./members.js";
import { endsOf, type LinkEndNames } from "./places.js";

export interface DiagnosisInputs {
  nodes: readonly NodeView[];
  nowMs: number;
  /** The caller can pass the probed links if it has them. Otherwise they are computed from the nodes. */
  links?: readonly LinkView[];
  /** A fault that ended after this time still counts as active. By default no ended fault does. */
  badAfterMs?: number;
}

export interface Diagnosis extends Omit<Members, "knownDown"> {
  /** The findings are sorted with the worst first. */
  findings: readonly Finding[];
  /** These nodes are responsive, but a bad finding names them. The worst is first. */
  suspects: readonly SuspectHost[];
  /** The list has all bad links, worst first, except those of unresponsive nodes. */
  bad: readonly LinkIssue[];
  /** The list has all degraded links, worst first, except those of unresponsive nodes. */
  degraded: readonly LinkIssue[];
  /** An operator has acknowledged these faults, so they do not affect the state until `untilMs`. */
  known: readonly AcknowledgedFault[];
  /** These are the links between present nodes. */
  links: readonly LinkView[];
  /** These of the links are known to be good or faulty. */
  judged: readonly LinkView[];
}

export interface SuspectHost extends HostDetails, Omit<Finding, "scope" | "level" | "nodes"> {
  node: string;
  worst: LinkIssue;
}
/**
 * The Consul check of a stopped sidecar turns critical within this time. If it still passes then, the sidecar is
 * running.
 */
const MIN_UPTIME_MS = 20_000;

export function diagnoseCluster({
  nodes,
  nowMs,
  links = measuredLinks(nodes, nowMs),
  badAfterMs,
}: DiagnosisInputs): Diagnosis {
  const byName = new Map(nodes.map((view) => [view.name, view]));
  const { knownDown, ...members } = membersOf(nodes, nowMs);
  const { present, missed } = members;
  const known = new Map(knownDown.map((one) => [one.node, one]));
  // Consul can report a node as failed because of its network, so the links of such a node are diagnosed too.
  const failed = new Set(missed.filter(({ node }) => isFailedInConsul(byName.get(node))).map(({ node }) => node));
  const isCounted = (name: string): boolean => present.has(name) || failed.has(name);
  const isOwn = ([a, b]: LinkEndNames): boolean => present.has(a) && present.has(b);
  const counted = links.filter(({ a, b }) => isCounted(a.name) && isCounted(b.name));
  const hasRunSince = (node: string, sinceMs: number): boolean => hasSidecarRunSince(present.get(node), sinceMs, nowMs);
  const signed = counted
    .filter(hasEnoughProbesToJudge)
    .flatMap((link) => withCurrentValue(linkIssueOf(link, { usualUs: link.estimateUs, badAfterMs, hasRunSince }), link))
    .sort(compareIssues);
  const issues = signed.filter((issue) => {
    const ends = endsOf(issue).flatMap((node) => {
      const untilMs = acknowledgedUntilMs(byName.get(node), nowMs);
      return untilMs === undefined ? [] : [{ node, untilMs, what: issue.kind }];
    });
    for (const end of ends) if (!known.has(end.node)) known.set(end.node, end);
    return ends.length === 0;
  });
  const own = counted.filter(({ a, b }) => isOwn([a.name, b.name]));
  const ownIssues = issues.filter((issue) => isOwn(endsOf(issue)));
  const faultyPairs = new Set(signed.map(linkKeyOf));
  const judged = own.filter((link) => isDecided(link) || faultyPairs.has(linkKeyOf({ from: link.a, to: link.b })));
  const ofPresent = findingsOf({ links: own, issues: ownIssues, nodes: byName });
  const withFailed = failed.size === 0 ? [] : findingsOf({ links: counted, issues, nodes: byName });
  for (const host of missed) attachNetworkCause(host, withFailed, issues);
  const findings = [...missed.flatMap(unresponsiveNodeFindings), ...ofPresent].sort(compareFindings);
  const bad = ownIssues.filter(({ level }) => level === "bad");
  const suspects = ofPresent.flatMap(({ scope, level, nodes: [node = ""], worst, ...finding }) =>
    scope === "host" && level === "bad" && worst
      ? [{ node, worst, ...finding, ...hostDetailsOf(byName.get(node)) }]
      : [],
  );
  const degraded = ownIssues.filter(({ level }) => level === "degraded");
  return { ...members, findings, suspects, bad, degraded, known: [...known.values()], links: own, judged };
}

/** Replaces an active fault's worst value with the link's current value, so that the status line matches the tables. */
function withCurrentValue(issue: LinkIssue | undefined, { rtt, lossRatio = 1 }: LinkView): LinkIssue[] {
  if (issue === undefined) return [];
  if (issue.untilMs !== undefined || lossRatio === 1) return [issue];
  if (issue.kind === "slow" && rtt !== undefined && rtt.p50Us > (issue.usualUs ?? 0))
    return [{ ...issue, rttUs: rtt.p50Us }];
  return [issue.kind === "loss" && lossRatio > 0 ? { ...issue, lossRatio } : issue];
}

/**
 * Returns whether the node's sidecar has been running long enough since `sinceMs` to have replied to probes. After a
 * start or a stall, its peers' records still show the outage for some seconds.
 */
function hasSidecarRunSince(view: NodeView | undefined, sinceMs: number, nowMs: number): boolean {
  if (view?.state === undefined) return false;
  const { issuedAtMs, stalledAtMs = 0, links = [] } = view.state.record;
  const startedMs = Math.min(issuedAtMs, ...links.map(({ watchedSinceMs = Infinity }) => watchedSinceMs));
  const hasSignedSince = issuedAtMs - sinceMs > MIN_UPTIME_MS / 2;
  return nowMs - Math.max(startedMs, stalledAtMs, hasSignedSince ? 0 : sinceMs) > MIN_UPTIME_MS;
}

/**
 * Sets `host.cause` if Consul's gossip fails because of the node's network or a blocked port, although the node is
 * running.
 */
function attachNetworkCause(host: UnresponsiveHost, findings: readonly Finding[], issues: readonly LinkIssue[]): void {
  const cause = findings.find(({ scope, nodes }) => scope === "host" && nodes[0] === host.node);
  if (cause === undefined || cause.kind === "no-answer" || cause.kind === "disputed") return;
  // Only the faults `consul-port` and `some-paths` prove that the node is running. Others might date from before it
  // died.
  const isSilent = issues.some((issue) => issue.kind === "no-answer" && endsOf(issue).includes(host.node));
  const needsReplies = cause.kind === "consul-port" || cause.kind === "some-paths";
  if (host.what === "agent-down" || (needsReplies && !isSilent)) host.cause = cause;
}
