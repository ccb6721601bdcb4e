/**
 * Lets a node diagnose its own network from its own state and those of its peers. The peers' links to other nodes are
 * evidence too, because a peer counts as a witness only if its other links are good. Pure.
 */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import { type LinkView, measuredLinks, probeLoss } from "../quality/links.js";
import type { NetworkState } from "../records/consul-documents.js";
import type { NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../omit-undefined.js";
import type { Finding } from "./findings.js";
import type { FindingKind } from "./kinds.js";
import { endsOf } from "./places.js";
import type { LinkIssue } from "./link-issue.js";
import { clusterHealthOf } from "./verdict.js";

export interface HostDiagnosis {
  /** The state is absent while none of the node's links has enough probes. */
  state?: NetworkState;
  /** The list has the findings that name the node, and the cluster-wide ones that affect it. The worst is first. */
  findings: readonly Finding[];
  /** The list has the node's faulty links, worst first. */
  troubles: readonly LinkIssue[];
}

export interface OwnHostDiagnosisInput {
  own: NodeView;
  /** The list has only the peers whose current state is known. */
  peers: readonly NodeView[];
  /** Returns whether a node of this name runs a sidecar. Links to other names are not evidence. */
  isMember: (node: string) => boolean;
  /** Returns whether a fault of this kind has just ended, so that outdated records must not blame the node for it. */
  isEnding: (kind: FindingKind) => boolean;
  nowMs: number;
}

export function diagnoseHost({ own, peers, isMember, isEnding, nowMs }: OwnHostDiagnosisInput): HostDiagnosis {
  const read = [own, ...peers];
  const names = new Set(read.map(({ name }) => name));
  const outer = read.flatMap((view) => linksToUnreadNodes(view, (node) => !names.has(node) && isMember(node), nowMs));
  const unread = [...new Set(outer.map(({ b }) => b.name))].map((name): NodeView => ({
    name,
    id: "",
    address: "",
    datacenter: own.datacenter,
    trust: "first-use",
  }));
  const links = [...measuredLinks(read, nowMs), ...outer];
  const verdict = clusterHealthOf({ nodes: [...read, ...unread], links, silent: [], nowMs });
  const troubles = [...verdict.bad, ...verdict.degraded].filter((issue) => endsOf(issue).includes(own.name));
  const signed = troubles.filter(({ signers }) => signers.some(({ node }) => node === own.name));
  const findings = verdict.findings.filter(({ kind, scope, nodes }) =>
    scope === "cluster" ? signed.length > 0 : nodes.includes(own.name) && !(scope === "host" && isEnding(kind)),
  );
  const ofHost = findings.find(({ scope }) => scope === "host");
  if (ofHost !== undefined) return { state: ofHost.level, findings, troubles };

  // From here on only faults that the node signed itself count, so that one lying peer cannot degrade the node.
  const blamed = new Set(verdict.findings.flatMap(({ scope, nodes }) => (scope === "host" ? nodes : [])));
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

/** Returns the links from a node to peers whose states were not read. Each has only this node's report. */
function linksToUnreadNodes(
  { name, state, alive }: NodeView,
  isUnread: (node: string) => boolean,
  nowMs: number,
): LinkView[] {
  if (state === undefined || alive === false) return [];
  return (state.record.links ?? []).flatMap((half): LinkView[] => {
    const [loss, ageMs] = [probeLoss(half), nowMs - half.endMs];
    if (loss === undefined || !isUnread(half.peer) || ageMs > state.record.validityMs) return [];
    return [
      omitUndefined({
        a: { name, publicKey: state.key.hex },
        b: { name: half.peer, publicKey: half.peerKey },
        state: "unconfirmed" as const,
        probedBy: "a" as const,
        fromA: { half, ageMs, loss },
        rtt: half.rtt,
        lossRatio: loss.ratio,
      }),
    ];
  });
}
