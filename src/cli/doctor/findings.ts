/**
 * Places the faults that the doctor has measured. It sees only the links of one node, so a fault is either this node's,
 * if nearly all peers show it, or that of a peer and the path to it. Pure.
 */
import { judgeLoss, usualLossOf } from "../../beacon/diagnosis/detect/loss.js";
import { evidenceOfMoreLoss, lossRatioOf } from "../../beacon/diagnosis/detect/loss-window.js";
import { compareKinds, type FindingKind } from "../../beacon/diagnosis/kinds.js";
import { groupBy } from "../../base/group-by.js";
import type { MemberFault, MemberFigures } from "./member-test.js";

export interface TestedMember extends MemberFigures {
  name: string;
  address: string;
  port: number;
  isServer: boolean;
  /** True if Consul's gossip reports the member as failed. */
  isFailed: boolean;
  /** True if packets to the member's address do not leave this host. */
  isOnThisHost: boolean;
}

export interface DoctorFinding {
  /** The figures of the worst peer, or of all peers together. */
  fault: MemberFault;
  /** True if the fault is this node's own. */
  isOwn: boolean;
  /** The peers that show the fault, the worst first. */
  peers: [TestedMember, ...TestedMember[]];
}

/** A fault is this node's own if this share of the peers shows it. */
const MIN_SHARE_FOR_OWN_FAULT = 0.8;
/** At this log-likelihood ratio, a peer loses more than this node's own loss explains. */
const EVIDENCE_FOR_MORE_LOSS = 10;

/** Returns the findings, the worst first. Peers that a user has named say nothing about this node. */
export function findingsOf(members: readonly TestedMember[], arePeersNamed: boolean): DoctorFinding[] {
  const answering = members.filter((member) => !isSilence(member.faults[0]));
  const ownLoss = arePeersNamed ? undefined : ownLossOf(answering.filter((member) => !has(member, "consul-port")));
  const faults = members
    .flatMap((member) => member.faults.map((fault) => ({ member, fault })))
    .filter(({ member, fault }) => !(ownLoss?.peers.includes(member) && ["loss", "some-paths"].includes(fault.kind)))
    .sort((a, b) => compareFaults(a.fault, b.fault));
  const groups = groupBy(faults, ({ member, fault }) =>
    [fault.kind, fault.level, ...(isSilence(fault) ? [member.tcp === "refused", member.isFailed] : [])].join(),
  );
  const findings = groups.map(([first, ...others]): DoctorFinding => {
    const peers: DoctorFinding["peers"] = [first.member, ...others.map(({ member }) => member)];
    return { fault: first.fault, isOwn: false, peers };
  });
  const [worst, ...others] = members;
  const isCutOff = answering.length === 0 && members.every(({ tcp }) => tcp !== "refused");
  if (isCutOff && !arePeersNamed && worst?.faults[0] !== undefined && others.length > 0)
    return [{ fault: worst.faults[0], isOwn: true, peers: [worst, ...others] }];
  const minPeers = arePeersNamed ? Infinity : Math.max(2, MIN_SHARE_FOR_OWN_FAULT * answering.length);
  for (const finding of findings) finding.isOwn = !isSilence(finding.fault) && finding.peers.length >= minPeers;
  return [...(ownLoss === undefined ? [] : [ownLoss]), ...findings].sort(
    (a, b) => Number(b.isOwn) - Number(a.isOwn) || compareKinds(a.fault, b.fault),
  );
}

/** Returns true if the member still does not answer. An interruption is of the same kind, but only `degraded`. */
export function isSilence(fault: MemberFault | undefined): boolean {
  return fault?.kind === "no-answer" && fault.level === "bad";
}

/** Sorts the worst first. A fault whose size is known comes before one that has only a share. */
export function compareFaults(a: MemberFault, b: MemberFault): number {
  const bySize = (a.packetBytes ?? 1e6) - (b.packetBytes ?? 1e6);
  return compareKinds(a, b) || bySize || (b.silentMs ?? 0) - (a.silentMs ?? 0) || b.lossRatio - a.lossRatio;
}

/** Each peer gets too few packets to show a small loss, so the packets to all of them are judged together. */
function ownLossOf(members: readonly TestedMember[]): DoctorFinding | undefined {
  const usual = usualLossOf(members);
  const losing = members.filter(({ lost }) => lost > 0);
  if (judgeLoss(usual, { sent: 0, lost: 0 }) !== "loss" || 2 * losing.length <= members.length) return undefined;
  // Only suspects get enough pings to show bad paths, and their retries on these paths overstate their loss.
  const withPaths = losing.filter((member) => has(member, "some-paths"));
  const paths = withPaths.length < 2 ? undefined : withPaths[0]?.faults.find(({ kind }) => kind === "some-paths");
  const [first, ...others] = losing.filter(
    (member) => paths !== undefined || evidenceOfMoreLoss(member, usual) < EVIDENCE_FOR_MORE_LOSS,
  );
  if (first === undefined || others.length === 0) return undefined;
  const fault = paths ?? { kind: "loss", level: "bad", lossRatio: lossRatioOf(usual) };
  return { fault, isOwn: true, peers: [first, ...others] };
}

function has({ faults }: TestedMember, kind: FindingKind): boolean {
  return faults.some((fault) => fault.kind === kind);
}
