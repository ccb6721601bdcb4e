/**
 * Collects every fault that the nodes signed, including those about nodes that are down or gone, and corrects their end
 * times. past.ts builds the list of past faults from them. Pure.
 */
import type { LinkFault, NodeState } from "../../records/record.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import type { LinkEndNames, HostLabels } from "../places.js";
import { linkKeyOf, type LinkIssue, issueFromFault, withoutFaultsCausedByBadPaths } from "../link-issue.js";

/** The node `from` signed this fault. While the fault is active, `untilMs` is the current time. */
export interface SignedFault extends LinkIssue {
  sinceMs: number;
  untilMs: number;
  isLasting: boolean;
  /** This key identifies the link, and is the same for both of its ends. */
  pair: string;
}

export interface ProbedPair {
  ends: LinkEndNames;
  /** At least one end has probed the link without a break since this time. */
  watchedSinceMs: number;
}

export interface SignedFaults {
  faults: readonly SignedFault[];
  /** The probed links are keyed by `pair`. The map is empty if there is no fault. */
  links: ReadonlyMap<string, ProbedPair>;
  labelsOf: (node: string) => HostLabels;
}

const DAY_MS = 86_400_000;
/** After an outage, a node needs this long to notice that a fault from before the outage has also ended. */
const RECOVERY_DETECTION_LAG_MS = 60_000;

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
  const isGone = (node: string): boolean => !current.has(node) || isDown(node);
  const nodeOf = (name: string) => ({ name, publicKey: "" });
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
      return withCorrectedEnds(withoutFaultsCausedByBadPaths(signed))
        .map(ended)
        .filter(({ untilMs = nowMs }) => untilMs >= nowMs - DAY_MS)
        .map((fault): SignedFault => ({
          pair: linkKeyOf({ from, to }),
          ...issueFromFault(fault, from, to),
          sinceMs: fault.sinceMs,
          untilMs: fault.untilMs ?? Math.max(nowMs, fault.sinceMs),
          isLasting: fault.untilMs === undefined,
        }));
    }),
  );
  const links = new Map<string, ProbedPair>();
  for (const [node, { links: reports = [] }] of faults.length === 0 ? [] : states)
    for (const { peer, sent, watchedSinceMs = 0 } of reports) {
      const pair = linkKeyOf({ from: nodeOf(node), to: nodeOf(peer) });
      if (sent > 0 && watchedSinceMs < (links.get(pair)?.watchedSinceMs ?? Infinity))
        links.set(pair, { ends: [node, peer], watchedSinceMs });
    }
  return { faults, links, labelsOf: (node) => states.get(node) ?? {} };
}

/** Groups the state's faults by peer name, with the most recently begun fault first. */
export function faultsByPeer({ links = [], otherFaults = [] }: NodeState): Map<string, LinkFault[]> {
  const byPeer = new Map<string, LinkFault[]>();
  const add = (peer: string, fault: LinkFault): void =>
    void (byPeer.get(peer)?.push(fault) ?? byPeer.set(peer, [fault]));
  for (const { peer, faults = [] } of links) for (const fault of faults) add(peer, fault);
  for (const { peer, fault } of otherFaults) add(peer, fault);
  for (const faults of byPeer.values()) faults.sort((a, b) => b.sinceMs - a.sinceMs);
  return byPeer;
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
        sinceMs <= one.sinceMs &&
        one.sinceMs < untilMs &&
        untilMs <= (one.untilMs ?? Infinity) + RECOVERY_DETECTION_LAG_MS,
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

function withoutEndTime(fault: LinkFault): LinkFault {
  const { untilMs: _, isCutShort: __, ...lasting } = fault;
  return lasting;
}
