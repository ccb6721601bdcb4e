/**
 * The diagnosis of one host by itself, from its own record and those of its peers. The peers' links with other hosts are
 * evidence too: a witness counts only if its other links are good. Pure.
 */
import { isSettled, joinedLinks } from "../quality/judged.js";
import { type LinkView, probeLoss } from "../quality/links.js";
import type { NetworkState } from "../records/consul-documents.js";
import type { NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../omit-undefined.js";
import type { Finding } from "./findings.js";
import type { FindingKind } from "./kinds.js";
import { endsOf } from "./places.js";
import type { LinkIssue } from "./link-issue.js";
import { verdictOf } from "./verdict.js";

export interface HostDiagnosis {
  /** Absent while no link of the host is measured. */
  state?: NetworkState;
  /** The findings that name the host, and those of the whole cluster that it has a part in. The worst first. */
  findings: readonly Finding[];
  /** The host's faulty links, the worst first. */
  troubles: readonly LinkIssue[];
}

export interface HostInputs {
  own: NodeView;
  /** The peers whose present records are known. */
  peers: readonly NodeView[];
  /** Whether a node of this name runs a sidecar. Links with other names are no evidence. */
  isMember: (node: string) => boolean;
  /** Whether a fault of this kind has just ended, so that what is left of it in the records must not name the host. */
  isEnding: (kind: FindingKind) => boolean;
  nowMs: number;
}

export function diagnoseHost({ own, peers, isMember, isEnding, nowMs }: HostInputs): HostDiagnosis {
  const read = [own, ...peers];
  const names = new Set(read.map(({ name }) => name));
  const outer = read.flatMap((view) => outerLinks(view, (node) => !names.has(node) && isMember(node), nowMs));
  const unread = [...new Set(outer.map(({ b }) => b.name))].map((name): NodeView => ({
    name,
    id: "",
    address: "",
    datacenter: own.datacenter,
    trust: "first-use",
  }));
  const links = [...joinedLinks(read, nowMs), ...outer];
  const verdict = verdictOf({ nodes: [...read, ...unread], links, silent: [], nowMs });
  const troubles = [...verdict.bad, ...verdict.degraded].filter((trouble) => endsOf(trouble).includes(own.name));
  const signed = troubles.filter(({ signers }) => signers.some(({ node }) => node === own.name));
  const findings = verdict.findings.filter(({ kind, scope, nodes }) =>
    scope === "cluster" ? signed.length > 0 : nodes.includes(own.name) && !(scope === "host" && isEnding(kind)),
  );
  const ofHost = findings.find(({ scope }) => scope === "host");
  if (ofHost !== undefined) return { state: ofHost.level, findings, troubles };

  // Only faults that the host signs itself count from here on, so that one lying peer changes nothing.
  const blamed = new Set(verdict.findings.flatMap(({ scope, nodes }) => (scope === "host" ? nodes : [])));
  const unexplained = signed.filter(
    (trouble) => !endsOf(trouble).some((node) => node !== own.name && blamed.has(node)),
  );
  const probed = links.filter(({ a, fromA }) => a.name === own.name && fromA !== undefined && fromA.half.sent > 0);
  if (!probed.some(isSettled)) return { findings, troubles };
  const isAffected = unexplained.length * 2 > probed.length || (unexplained.length > 0 && findings.some(isWide));
  return { state: isAffected ? "degraded" : "good", findings, troubles };
}

/** Whether the finding is about many hosts at once. */
export function isWide({ scope }: Pick<Finding, "scope">): boolean {
  return scope === "boundary" || scope === "cluster";
}

/** The links that a node probes to nodes whose records were not read. Each has this one end only. */
function outerLinks({ name, state, alive }: NodeView, isOuter: (node: string) => boolean, nowMs: number): LinkView[] {
  if (state === undefined || alive === false) return [];
  return (state.record.links ?? []).flatMap((half): LinkView[] => {
    const [loss, ageMs] = [probeLoss(half), nowMs - half.endMs];
    if (loss === undefined || !isOuter(half.peer) || ageMs > state.record.validityMs) return [];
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
