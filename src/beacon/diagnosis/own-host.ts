/**
 * Lets a node diagnose its own network from its own state and those of its peers. The peers' links to other nodes are
 * evidence too, because a peer counts as a witness only if its other links are good. Pure.
 */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { measuredLinks, oneSidedLinks } from "../quality/links.js";
import type { NetworkState } from "../records/consul-documents.js";
import type { NodeView } from "../trust/node-view.js";
import { wrongClocksOf } from "./causes/clocks.js";
import { findClosedGroup } from "./causes/closed-group.js";
import type { Network } from "./evidence/network.js";
import { compareFindings, faultsByLink, type Finding, findingsOf, linksDespiteClocks } from "./findings.js";
import { compareIssues, endsOf, isOutage, type LinkIssue } from "./link-issue.js";
import { clientsOf, currentStatesOf } from "./reach/calls.js";
import { ownPortFindings } from "./reach/rule.js";
import {
  applySilences,
  countsForWork,
  type NodeSilences,
  type SilencedFinding,
  type SilenceFilter,
  silenceLookup,
} from "./silences/matching.js";
import { shortageFinding, starvedFinding } from "./summary/node-findings.js";

export interface HostDiagnosis {
  /**
   * The state is absent while none of the node's links has enough probes. It ignores the workloads' ports, because
   * routes and jobs' constraints depend on it.
   */
  state?: NetworkState;
  /**
   * The findings that name the node, and the cluster-wide ones that affect it. The worst is first. Like `state` and
   * `troubles`, it leaves out what an operator has accepted.
   */
  findings: readonly Finding[];
  /** The node's faulty links, worst first. */
  troubles: readonly LinkIssue[];
  /** A silence of any mode or the node's `known` key covers these findings of the node. */
  silenced: readonly SilencedFinding[];
  /** The node's silenced or accepted link faults, on links that have no other bad fault. */
  silencedIssues: readonly LinkIssue[];
}

export interface OwnHostDiagnosisInput extends Pick<Network, "labelsOf"> {
  own: NodeView;
  /** Only the peers whose current state is known. */
  peers: readonly NodeView[];
  /** Returns whether a node of this name runs a sidecar. Links to other names are not evidence. */
  isMember: (node: string) => boolean;
  /** True if this sidecar has just started or stalled, so that its peers still sign its own downtime. */
  hasJustResumed: boolean;
  /** The silences of the node and its peers. */
  silences?: readonly NodeSilences[];
  nowMs: number;
}

export function diagnoseHost(input: OwnHostDiagnosisInput): HostDiagnosis {
  const { own, peers, isMember, hasJustResumed, labelsOf, silences = [], nowMs } = input;
  const read = [own, ...peers];
  const nodes = new Map(read.map((view) => [view.name, view]));
  const isUnread = (node: string): boolean => !nodes.has(node) && isMember(node);
  const all = [...measuredLinks(read, nowMs), ...read.flatMap((view) => oneSidedLinks(view, isUnread, nowMs))];
  const links = linksDespiteClocks(all, wrongClocksOf(nodes));
  const faults = faultsByLink({ links, nodes, nowMs });
  const ofLinks = findingsOf({ links, nodes, nowMs, labelsOf, closedGroup: findClosedGroup(read, nowMs) }, faults);
  const ofPorts = ownPortFindings(own.name, clientsOf(currentStatesOf(read)), faults, nowMs);
  const found = ofLinks.concat(ofPorts, shortageFinding(own) ?? [], starvedFinding(own) ?? []).sort(compareFindings);
  const withSilences = (heeds?: SilenceFilter) =>
    applySilences(found, { links, nodes, nowMs, labelsOf, faults }, silenceLookup(silences, nowMs, heeds));
  const { findings: visible, isSilenced: isAccepted } = withSilences(
    (silence, finding) => silence.mode === "accepted" && countsForWork(silence, finding),
  );
  const ownFaults = [...faults.values()].filter(([worst]) => endsOf(worst).includes(own.name));
  const troubles = ownFaults.flatMap((all) => all.find((one) => !isAccepted(one)) ?? []).sort(compareIssues);
  const isSigned = ({ signers }: LinkIssue): boolean => signers.some(({ node }) => node === own.name);
  const isOwnDowntime = (finding: Finding): boolean => hasJustResumed && finding.scope === "host" && isOutage(finding);
  const isOwn = (finding: Finding): boolean =>
    finding.scope === "cluster"
      ? ownFaults.some(([worst]) => isSigned(worst))
      : finding.nodes.includes(own.name) && !isOwnDowntime(finding);
  const findings = visible.filter(isOwn);
  const { isSilenced } = withSilences(({ mode }) => mode !== "known");
  const result = {
    findings,
    troubles,
    silenced: withSilences().silenced.filter(isOwn),
    silencedIssues: ownFaults.flatMap((all) =>
      all.every((one) => one.level !== "bad" || isSilenced(one)) ? all.filter(isSilenced) : [],
    ),
  };
  const ofNetwork = findings.filter(({ kind }) => kind !== "workload-ports");
  const ofHost = ofNetwork.find(({ scope }) => scope === "host");
  if (ofHost !== undefined) return { state: ofHost.level, ...result };

  // From here on only faults that the node signed itself count, so that one lying peer cannot degrade the node.
  const blamed = new Set(
    visible.flatMap((finding) => (finding.scope === "host" && finding.kind !== "workload-ports" ? finding.nodes : [])),
  );
  const signed = troubles.filter(isSigned);
  const unexplained = signed.filter((issue) => !endsOf(issue).some((node) => node !== own.name && blamed.has(node)));
  const probed = links.filter(({ a, fromA }) => a.name === own.name && fromA !== undefined && fromA.report.sent > 0);
  if (!probed.some(hasEnoughProbesToJudge)) return result;
  const isAffected =
    unexplained.length * 2 > probed.length || (unexplained.length > 0 && ofNetwork.some(isBoundaryOrClusterFinding));
  return { state: isAffected ? "degraded" : "good", ...result };
}

/** Returns whether the finding concerns a boundary or the whole cluster, rather than one node or link. */
export function isBoundaryOrClusterFinding({ scope }: Pick<Finding, "scope">): boolean {
  return scope === "boundary" || scope === "cluster";
}
