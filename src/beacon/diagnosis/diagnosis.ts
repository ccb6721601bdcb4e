/** Diagnoses the present state of the cluster from its members and the faults that they signed. Pure. */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { type LinkEnd, type LinkView, measuredLinks, oneSidedLinks } from "../quality/links.js";
import { isTrusted, type NodeView } from "../trust/node-view.js";
import { clockFindings, wrongClocksOf } from "./causes/clocks.js";
import { findClosedGroup } from "./causes/closed-group.js";
import {
  compareFindings,
  type FaultsByLink,
  faultsByLink,
  type Finding,
  findingsOf,
  isFailedInConsul,
  linksDespiteClocks,
  type SignedLinks,
} from "./findings.js";
import { compareIssues, endsOf, type LinkIssue } from "./link-issue.js";
import {
  type HostDetails,
  hostDetailsOf,
  type Members,
  membersOf,
  type UnresponsiveHost,
  unresponsiveNodeFindings,
} from "./summary/members.js";

export interface DiagnosisInputs {
  nodes: readonly NodeView[];
  nowMs: number;
  /** The caller can pass the probed links if it has them. Otherwise they are computed from the nodes. */
  links?: readonly LinkView[];
  /** A fault that ended after this time still counts as active. By default no ended fault does. */
  badAfterMs?: number;
}

export interface Diagnosis extends Members {
  /** The findings are sorted with the worst first. */
  findings: readonly Finding[];
  /** The responsive nodes that a bad finding names. The worst is first. */
  suspects: readonly SuspectHost[];
  /** All bad links, worst first, except those of unresponsive nodes. */
  bad: readonly LinkIssue[];
  /** All degraded links, worst first, except those of unresponsive nodes. */
  degraded: readonly LinkIssue[];
  /** All faults of each faulty link between present nodes. */
  faults: FaultsByLink;
  /** The links between present nodes. */
  links: readonly LinkView[];
  /** The links that are known to be good or faulty. */
  judged: readonly LinkView[];
}

export interface SuspectHost extends HostDetails, Omit<Finding, "scope" | "level" | "nodes"> {
  node: string;
  worst: LinkIssue;
}

export function diagnoseCluster(inputs: DiagnosisInputs): Diagnosis {
  const closedGroup = findClosedGroup(inputs.nodes, inputs.nowMs);
  const { nodes, nowMs, links: measured = measuredLinks(nodes, nowMs), badAfterMs } = withAlive(closedGroup, inputs);
  const byName = new Map(nodes.map((view) => [view.name, view]));
  const members = membersOf(nodes);
  const { present } = members;
  const signed = { nodes: byName, nowMs, badAfterMs, closedGroup };
  const clocks = wrongClocksOf(present);
  // Consul can report a node as failed because of its network, so the links of such a node are judged too.
  const failed = new Set(members.missed.map(({ node }) => node).filter((node) => isFailedInConsul(byName.get(node))));
  const all = linksDespiteClocks([...measured, ...linksToExpiredNodes(nodes, nowMs)], clocks);
  const counted = linksBetween(all, (node) => present.has(node) || failed.has(node));
  const allFaults = faultsByLink({ links: counted, ...signed });
  const links = linksBetween(counted, (node) => present.has(node));
  const faults = new Map([...allFaults].filter(([{ a, b }]) => present.has(a.name) && present.has(b.name)));

  const findings = [...findingsOf({ links, ...signed }, faults), ...clockFindings(clocks, [...present.keys()])];
  const missed = withNetworkCauses(members.missed, failed, { links: counted, ...signed }, allFaults);
  const issues = [...faults.values()].map(([worst]) => worst).sort(compareIssues);
  return {
    ...members,
    missed,
    findings: [...missed.flatMap(unresponsiveNodeFindings), ...findings].sort(compareFindings),
    suspects: suspectsOf(findings, present),
    bad: issues.filter(({ level }) => level === "bad"),
    degraded: issues.filter(({ level }) => level === "degraded"),
    faults,
    links,
    judged: links.filter((link) => faults.has(link) || (isDecided(link) && !predatesOutage(link, byName))),
  };
}

/** Overrules Consul, whose gossip cannot tell whether the nodes of a closed group are alive. */
function withAlive(group: ReadonlySet<string>, inputs: DiagnosisInputs): DiagnosisInputs {
  const isMisjudged = (view: NodeView): boolean =>
    group.has(view.name) && isFailedInConsul(view) && view.fault?.isMaintenance !== true;
  if (!inputs.nodes.some(isMisjudged)) return inputs;
  const nodes = inputs.nodes.map((view) => {
    const { fault: _, ...rest } = view;
    return isMisjudged(view) ? { ...rest, alive: true } : view;
  });
  return { ...inputs, nodes, links: measuredLinks(nodes, inputs.nowMs) };
}

/** Returns the nodes that these findings on the links of present nodes name as bad. */
export function suspectsOf(findings: readonly Finding[], present: Members["present"]): SuspectHost[] {
  return findings.flatMap(({ scope, level, nodes: [node = ""], worst, ...finding }) =>
    scope === "host" && level === "bad" && worst
      ? { node, worst, ...finding, ...hostDetailsOf(present.get(node)) }
      : [],
  );
}

function linksBetween(links: readonly LinkView[], isIncluded: (node: string) => boolean): LinkView[] {
  return links.filter(({ a, b }) => isIncluded(a.name) && isIncluded(b.name));
}

/** Returns whether the link has enough probes and neither end is still confirming a suspected fault. */
function isDecided(link: LinkView): boolean {
  return (
    hasEnoughProbesToJudge(link) && link.fromA?.report.isUndecided !== true && link.fromB?.report.isUndecided !== true
  );
}

/**
 * Returns whether an end's report is older than an outage that the other end still signs. After a reboot, Consul calls
 * a node healthy for some seconds before it notices that the sidecar has not started.
 */
function predatesOutage({ a, b, fromA, fromB }: LinkView, nodes: SignedLinks["nodes"]): boolean {
  const isOutdated = (end: LinkEnd | undefined, signer: string, witness: string): boolean =>
    (nodes.get(witness)?.state?.record.otherFaults ?? []).some(
      ({ peer, fault: { what, sinceMs, untilMs } }) =>
        peer === signer && what === "no-answer" && untilMs === undefined && (end?.report.endMs ?? Infinity) <= sinceMs,
    );
  return isOutdated(fromA, a.name, b.name) || isOutdated(fromB, b.name, a.name);
}

/**
 * Returns the links to the nodes whose records have expired, each with only the peer's report. Without them, a fault
 * that keeps a node from publishing would vanish with the node's last record.
 */
function linksToExpiredNodes(nodes: readonly NodeView[], nowMs: number): LinkView[] {
  const expired = new Set(nodes.filter(({ trust }) => trust === "expired").map(({ name }) => name));
  const signers = expired.size === 0 ? [] : nodes.filter(({ trust }) => isTrusted(trust));
  return signers.flatMap((view) => oneSidedLinks(view, (peer) => expired.has(peer), nowMs));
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
