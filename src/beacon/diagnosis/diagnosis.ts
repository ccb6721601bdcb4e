/** Diagnoses the present state of the cluster from its members and the faults that they signed. Pure. */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { type LinkView, measuredLinks } from "../quality/links.js";
import type { NodeView } from "../trust/node-view.js";
import {
  compareFindings,
  type FaultsByLink,
  faultsByLink,
  type Finding,
  findingsOf,
  isFailedInConsul,
  type SignedLinks,
} from "./findings.js";
import { compareKinds } from "./kinds.js";
import { compareIssues, endsOf, type LinkIssue } from "./link-issue.js";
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
export function diagnoseCluster(inputs: DiagnosisInputs): Diagnosis {
  const { nodes, nowMs, links = measuredLinks(nodes, nowMs), badAfterMs } = inputs;
  const byName = new Map(nodes.map((view) => [view.name, view]));
  const { knownDown, ...members } = membersOf(nodes, nowMs);
  const { present } = members;
  const isKnown = (node: string): boolean => acknowledgedUntilMs(byName.get(node), nowMs) !== undefined;
  const signed = { nodes: byName, nowMs, badAfterMs };
  // Consul can report a node as failed because of its network, so the links of such a node are judged too.
  const failed = new Set(members.missed.map(({ node }) => node).filter((node) => isFailedInConsul(byName.get(node))));
  const counted = linksBetween(links, (node) => present.has(node) || failed.has(node));
  const faults = faultsByLink({ links: counted, ...signed });
  const diagnosed = linksBetween(counted, (node) => !isKnown(node));
  const ofPresent = linksBetween(diagnosed, (node) => present.has(node));

  const findings = findingsOf({ links: ofPresent, ...signed }, faults);
  const missed = withNetworkCauses(members.missed, failed, { links: diagnosed, ...signed }, faults);
  const issues = ofPresent.flatMap((link) => faults.get(link)?.[0] ?? []).sort(compareIssues);
  const own = linksBetween(counted, (node) => present.has(node));
  return {
    ...members,
    missed,
    findings: [...missed.flatMap(unresponsiveNodeFindings), ...findings].sort(compareFindings),
    suspects: findings.flatMap(({ scope, level, nodes: [node = ""], worst, ...finding }) =>
      scope === "host" && level === "bad" && worst
        ? { node, worst, ...finding, ...hostDetailsOf(byName.get(node)) }
        : [],
    ),
    bad: issues.filter(({ level }) => level === "bad"),
    degraded: issues.filter(({ level }) => level === "degraded"),
    known: [...knownDown, ...acknowledgedFaults(faults, byName, nowMs)],
    links: own,
    judged: own.filter((link) => faults.has(link) || isDecided(link)),
  };
}

function linksBetween(links: readonly LinkView[], isIncluded: (node: string) => boolean): LinkView[] {
  return links.filter(({ a, b }) => isIncluded(a.name) && isIncluded(b.name));
}

/** Returns whether the link has enough probes and neither end is still confirming a suspected fault. */
function isDecided(link: LinkView): boolean {
  return hasEnoughProbesToJudge(link) && link.fromA?.half.isUndecided !== true && link.fromB?.half.isUndecided !== true;
}

/** Returns the worst fault of each node that an operator has marked. */
function acknowledgedFaults(faults: FaultsByLink, nodes: SignedLinks["nodes"], nowMs: number): AcknowledgedFault[] {
  const worst = new Map<string, LinkIssue>();
  for (const [issue] of faults.values())
    for (const node of endsOf(issue)) if (compareKinds(issue, worst.get(node) ?? issue) <= 0) worst.set(node, issue);
  return [...worst].flatMap(([node, { kind }]) => {
    const untilMs = acknowledgedUntilMs(nodes.get(node), nowMs);
    return untilMs === undefined ? [] : { node, untilMs, what: kind };
  });
}

/** Adds `cause` to each running node that Consul reports as failed because of its network or a blocked port. */
function withNetworkCauses(
  missed: readonly UnresponsiveHost[],
  failed: ReadonlySet<string>,
  signed: SignedLinks,
  faults: FaultsByLink,
): readonly UnresponsiveHost[] {
  const issues = failed.size === 0 ? [] : [...faults.values()].map(([worst]) => worst);
  const endsWith = (isOutage: boolean) =>
    new Set(issues.filter(({ kind }) => (kind === "no-answer") === isOutage).flatMap(endsOf));
  const [silent, impaired] = [endsWith(true), endsWith(false)];
  if (![...failed].some((node) => impaired.has(node))) return missed;
  const causes = new Map(
    findingsOf(signed, faults).flatMap((one) => (one.scope === "host" ? [[one.nodes[0], one]] : [])),
  );
  return missed.map((host) => {
    const cause = causes.get(host.node);
    if (cause === undefined || cause.kind === "no-answer" || cause.kind === "disputed") return host;
    // Only these two kinds prove that the node is running. Others might date from before it died.
    const isReplying = (cause.kind === "consul-port" || cause.kind === "some-paths") && !silent.has(host.node);
    return host.what === "agent-down" || isReplying ? { cause, ...host } : host;
  });
}
