/**
 * Collects every fault that the nodes signed, including those about nodes that are down or gone, and corrects their end
 * times. past.ts builds the list of past faults from them. Pure.
 */
import type { LinkFault, NodeState } from "../../records/record.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import { isInGracePeriod } from "../causes/busy.js";
import { DETECTION_LAG_MS, type Network, networkOf, type ReportedLink } from "../evidence/network.js";
import { FAULT_CLASSIFICATION, KINDS } from "../kinds.js";
import { linkKeyOf, type LinkIssue, issueFromFault } from "../link-issue.js";

/** The node `from` signed this fault. While the fault is active, `untilMs` is the current time. */
export interface SignedFault extends LinkIssue {
  sinceMs: number;
  untilMs: number;
  isLasting: boolean;
  /** The link has the reports that its ends sign now, if they still probe it. */
  link: ReportedLink;
}

export interface SignedFaults {
  faults: readonly SignedFault[];
  network: Network;
}

/** Collects the last day's signed faults. Outages towards a node for which `isDown` returns true stay active. */
export function signedFaultsOf(
  nodes: readonly NodeView[],
  isDown: (node: string) => boolean,
  nowMs: number,
): SignedFaults {
  const current = new Map(
    nodes.flatMap(({ name, trust, state }) => (isTrusted(trust) && state !== undefined ? [[name, state.record]] : [])),
  );
  const former = nodes.flatMap(({ formerStates = [] }) => formerStates.map((state) => [state.node, state] as const));
  const states = new Map([...former, ...current]);
  // A node whose record has expired cannot publish, but it still runs, and its peers still probe it.
  const unpublished = new Set(nodes.filter(({ trust, alive }) => trust === "expired" && alive).map(({ name }) => name));
  const isGone = (node: string): boolean => (!current.has(node) && !unpublished.has(node)) || isDown(node);
  const nodeOf = (name: string) => ({ name, publicKey: "" });
  const links = new Map<string, ReportedLink>();
  const linkOf = (node: string, peer: string): ReportedLink => {
    const [a, b] = [nodeOf(node), nodeOf(peer)];
    const key = linkKeyOf({ from: a, to: b });
    return links.get(key) ?? (links.set(key, { a, b }).get(key) as ReportedLink);
  };
  const faults = [...states].flatMap(([signer, state]) =>
    [...faultsByPeer(state)].flatMap(([peer, signed]) => {
      const [from, to] = [nodeOf(signer), nodeOf(peer)];
      const ended = (fault: LinkFault): LinkFault => {
        const isDownPeerOutage = fault.what === "no-answer" && isDown(peer);
        // The outage of a node that is still down did not end when its peer stopped probing it.
        if (isDownPeerOutage && fault.isCutShort === true && fault === signed.find(isOutage))
          return withoutEndTime(fault);
        return !isDownPeerOutage && (isGone(signer) || isGone(peer))
          ? endFaultAsUnobserved(fault, state.issuedAtMs)
          : fault;
      };
      return withCorrectedEnds(withoutFaultsOfBadPaths(signed))
        .map(ended)
        .filter(({ untilMs = nowMs }) => untilMs >= nowMs - DAY_MS)
        .map((fault): SignedFault => ({
          link: linkOf(signer, peer),
          ...issueFromFault(
            fault,
            from,
            to,
            isInGracePeriod(fault, { signer: state, peer, peerState: states.get(peer) }, nowMs),
          ),
          sinceMs: fault.sinceMs,
          untilMs: fault.untilMs ?? Math.max(nowMs, fault.sinceMs),
          isLasting: fault.untilMs === undefined,
        }));
    }),
  );
  for (const [node, { links: reports = [] }] of faults.length === 0 ? [] : states)
    for (const report of reports.filter(({ sent }) => sent > 0)) {
      const link = linkOf(node, report.peer);
      // That a link is undecided now says nothing about the past.
      const decided = report.isUndecided ? omitUndefined({ ...report, isUndecided: undefined }) : report;
      link[link.a.name === node ? "fromA" : "fromB"] = { report: decided };
    }
  return { faults, network: networkOf(links.values(), (node) => states.get(node) ?? {}) };
}

/** Groups the state's faults by peer name, with the most recently begun fault first. */
export function faultsByPeer({ links = [], otherFaults = [] }: NodeState): Map<string, LinkFault[]> {
  const byPeer = new Map<string, LinkFault[]>();
  const add = (peer: string, fault: LinkFault): void => {
    if (byPeer.get(peer)?.push(fault) === undefined) byPeer.set(peer, [fault]);
  };
  for (const { peer, faults = [] } of links) for (const fault of faults) add(peer, fault);
  for (const { peer, fault } of otherFaults) add(peer, fault);
  for (const faults of byPeer.values()) faults.sort((a, b) => b.sinceMs - a.sinceMs);
  return byPeer;
}

/** Drops the faults that only mean that the regular probes took one of the bad paths that a scan found at that time. */
function withoutFaultsOfBadPaths(faults: readonly LinkFault[]): LinkFault[] {
  const paths = faults.filter(({ what }) => FAULT_CLASSIFICATION[what].kind === "some-paths");
  const isExplained = ({ what, sinceMs, untilMs = Infinity }: LinkFault): boolean =>
    KINDS[FAULT_CLASSIFICATION[what].kind].explainedBy.includes("some-paths") &&
    paths.some(({ untilMs: endMs = Infinity, ...path }) => endMs > sinceMs && path.sinceMs < untilMs);
  return faults.filter((fault) => !isExplained(fault));
}

/**
 * Drops outages that turned out to be stalls. A fault that was active when an outage began ends at that moment, unless
 * it was still active after the outage.
 */
function withCorrectedEnds(faults: readonly LinkFault[]): LinkFault[] {
  const isInStall = ({ sinceMs }: LinkFault): boolean =>
    faults.some(
      (stall) => stall.what === "host-stalled" && stall.sinceMs <= sinceMs && sinceMs < (stall.untilMs ?? Infinity),
    );
  const outages = faults.filter((fault) => isOutage(fault) && (fault.untilMs === undefined || !isInStall(fault)));
  return faults.flatMap((fault) => {
    if (isOutage(fault)) return outages.includes(fault) ? [fault] : [];
    const { sinceMs, untilMs = Infinity } = fault;
    const outage = outages.find(
      (one) =>
        sinceMs <= one.sinceMs && one.sinceMs < untilMs && untilMs <= (one.untilMs ?? Infinity) + DETECTION_LAG_MS,
    );
    return [outage === undefined ? fault : endFaultAsUnobserved(withoutEndTime(fault), outage.sinceMs)];
  });
}

/** Ends an active fault at the given time and marks it as cut short, because the link is not probed any more. */
export function endFaultAsUnobserved(fault: LinkFault, untilMs: number): LinkFault {
  return fault.untilMs === undefined
    ? { ...fault, untilMs: Math.max(untilMs, fault.sinceMs), isCutShort: true }
    : fault;
}

function isOutage({ what }: LinkFault): boolean {
  return what === "no-answer";
}

export function withoutEndTime(fault: LinkFault): LinkFault {
  const { untilMs: _, isCutShort: __, ...lasting } = fault;
  return lasting;
}
