/**
 * Lets a node diagnose its own network from its own state and those of its peers. The peers' links to other nodes are
 * evidence too, because a peer counts as a witness only if its other links are good. Pure.
 */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { measuredLinks, oneSidedLinks } from "../quality/links.js";
import type { NetworkState } from "../records/consul-documents.js";
import type { NodeView } from "../trust/node-view.js";
import type { Network } from "./evidence.js";
import { faultsByLink, type Finding, findingsOf } from "./findings.js";
import { compareIssues, endsOf, type LinkIssue } from "./link-issue.js";

export interface HostDiagnosis {
  /** The state is absent while none of the node's links has enough probes. */
  state?: NetworkState;
  /** The list has the findings that name the node, and the cluster-wide ones that affect it. The worst is first. */
  findings: readonly Finding[];
  /** The list has the node's faulty links, worst first. */
  troubles: readonly LinkIssue[];
}

export interface OwnHostDiagnosisInput extends Pick<Network, "labelsOf"> {
  own: NodeView;
  /** The list has only the peers whose current state is known. */
  peers: readonly NodeView[];
  /** Returns whether a node of this name runs a sidecar. Links to other names are not evidence. */
  isMember: (node: string) => boolean;
  /** The field is true if this sidecar has just started or stalled, so that its peers still sign its own downtime. */
  hasJustResumed: boolean;
  nowMs: number;
}

export function diagnoseHost(input: OwnHostDiagnosisInput): HostDiagnosis {
  const { own, peers, isMember, hasJustResumed, labelsOf, nowMs } = input;
  const read = [own, ...peers];
  const nodes = new Map(read.map((view) => [view.name, view]));
  const isUnread = (node: string): boolean => !nodes.has(node) && isMember(node);
  const links = [...measuredLinks(read, nowMs), ...read.flatMap((view) => oneSidedLinks(view, isUnread, nowMs))];
  const faults = faultsByLink({ links, nodes, nowMs });
  const visible = findingsOf({ links, nodes, nowMs, labelsOf }, faults);
  const troubles = [...faults.values()]
    .flatMap(([worst]) => (endsOf(worst).includes(own.name) ? worst : []))
    .sort(compareIssues);
  const signed = troubles.filter(({ signers }) => signers.some(({ node }) => node === own.name));
  const isOwnDowntime = ({ scope, kind }: Finding): boolean =>
    hasJustResumed && scope === "host" && (kind === "no-answer" || kind === "probe-port");
  const findings = visible.filter((finding) =>
    finding.scope === "cluster" ? signed.length > 0 : finding.nodes.includes(own.name) && !isOwnDowntime(finding),
  );
  const ofHost = findings.find(({ scope }) => scope === "host");
  if (ofHost !== undefined) return { state: ofHost.level, findings, troubles };

  // From here on only faults that the node signed itself count, so that one lying peer cannot degrade the node.
  const blamed = new Set(visible.flatMap((finding) => (finding.scope === "host" ? finding.nodes : [])));
  const unexplained = signed.filter((issue) => !endsOf(issue).some((node) => node !== own.name && blamed.has(node)));
  const probed = links.filter(({ a, fromA }) => a.name === own.name && fromA !== undefined && fromA.half.sent > 0);
  if (!probed.some(hasEnoughProbesToJudge)) return { findings, troubles };
  const isAffected =
    unexplained.length * 2 > probed.length || (unexplained.length > 0 && findings.some(isBoundaryOrClusterFinding));
  return { state: isAffected ? "degraded" : "good", findings, troubles };
}

/** Returns whether the finding concerns a boundary or the whole cluster, rather than one node or link. */
export function isBoundaryOrClusterFinding({ scope }: Pick<Finding, "scope">): boolean {
  return scope === "boundary" || scope === "cluster";
}
