/**
 * Finds the nodes that reach Consul's servers but not each other, as behind a security group that allows only the way to
 * the servers. Pure.
 *
 * It reads the nodes' states and not their joined links, because Consul calls such nodes failed by turns, which takes
 * their links away. A node belongs to the group only by its own word, and its published word shows that it reaches a server.
 */
import type { LinkFault, NodeState, SignedLinkReport } from "../../records/record.js";
import { listText } from "../../../base/text/figure-text.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import type { FindingKind } from "../kinds.js";
import type { CauseWords } from "./words.js";

export interface GroupHint {
  type: "group";
  /** The group has `size` nodes, of which `named` has the first few. */
  size: number;
  named: readonly string[];
}

/** With one silent peer, a node has only a dead link. */
const MIN_SILENT_PEERS = 2;
/** A few members can share a subnet. Two sides of a cut have far more working links within them than this. */
const MAX_ANSWERED_PER_SILENT = 1 / 10;
/** A running node renews its state after little more than a third of its validity. */
const MAX_AGE_PER_VALIDITY = 1 / 2;
/** Even a link that loses half of its probes rarely loses this many in a row. */
const MIN_SILENT_PROBES = 10;
const MAX_NAMED_NODES = 4;

export const GOSSIP_PORT_TEXT = "the gossip port (8301 by default) for TCP and UDP";
const PROBE_PORT_TEXT = "the probe port (UDP 8862 by default)";
export const BOTH_PORTS_TEXT = `${GOSSIP_PORT_TEXT}, and ${PROBE_PORT_TEXT}`;

/** Returns the names of the group's nodes. The set is empty if there is no such group. */
export function findClosedGroup(nodes: readonly NodeView[], nowMs: number): Set<string> {
  const candidates = nodes.flatMap(({ name, trust, state }) => {
    if (!isTrusted(trust) || state === undefined) return [];
    const { issuedAtMs, validityMs, links = [] } = state.record;
    const silent = nowMs - issuedAtMs > validityMs * MAX_AGE_PER_VALIDITY ? [] : silentPeersOf(state.record);
    return silent.length < MIN_SILENT_PEERS ? [] : { name, silent, links };
  });
  const group = new Set(candidates.map(({ name }) => name));
  const countWithin = (peers: readonly string[]): number => peers.filter((peer) => group.has(peer)).length;
  for (let size = 0; size !== group.size;) {
    size = group.size;
    for (const { name, silent } of candidates) if (countWithin(silent) < MIN_SILENT_PEERS) group.delete(name);
  }
  const members = candidates.filter(({ name }) => group.has(name));
  const silent = members.flatMap((member) => member.silent);
  const answering = members.flatMap(({ links }) => links.filter(isAnswered).map(({ peer }) => peer));
  const isMostlyWithin = countWithin(silent) * 2 >= silent.length;
  const isClosed = countWithin(answering) <= countWithin(silent) * MAX_ANSWERED_PER_SILENT;
  return isMostlyWithin && isClosed ? group : new Set();
}

/**
 * Returns the nodes that may yet turn out to be a closed group, because none of them reaches more than one peer. Sidecars
 * that start in such a group learn of their peers slowly, so Consul can call them failed before they have probed each other.
 */
export function findPossibleGroup(nodes: readonly NodeView[]): Set<string> {
  const isolated = nodes.filter(
    ({ trust, state }) => isTrusted(trust) && state && (state.record.links ?? []).filter(isAnswered).length <= 1,
  );
  return new Set(isolated.length > MIN_SILENT_PEERS ? isolated.map(({ name }) => name) : []);
}

/** The outage of a peer that Consul calls failed is signed outside the link reports. */
function silentPeersOf({ links = [], otherFaults = [] }: NodeState): string[] {
  const silent = [...links.filter(isSilent), ...otherFaults.filter(({ fault }) => isLastingOutage(fault))];
  return silent.length === 0 ? [] : [...new Set(silent.map(({ peer }) => peer))];
}

/** A node holds back the outage of most of its links for a minute, but their values show it earlier. */
function isSilent({ sent, received, longestBurst, isUndecided, faults }: SignedLinkReport): boolean {
  const isHeldBack = isUndecided === true && longestBurst >= MIN_SILENT_PROBES;
  return sent > 0 && (received === 0 || isHeldBack || faults?.some(isLastingOutage) === true);
}

function isAnswered(report: SignedLinkReport): boolean {
  return report.sent > 0 && !isSilent(report);
}

function isLastingOutage({ what, untilMs }: LinkFault): boolean {
  return what === "no-answer" && untilMs === undefined;
}

export function groupHintOf(group: ReadonlySet<string>): GroupHint {
  const count = group.size <= MAX_NAMED_NODES ? group.size : MAX_NAMED_NODES - 1;
  return { type: "group", size: group.size, named: [...group].sort().slice(0, count) };
}

export function groupWords(kind: FindingKind, { size, named }: GroupHint): CauseWords {
  const names = listText(size > named.length ? [...named, `${size - named.length} more`] : named);
  const cure = (ports: string): string => `In the firewall or security group between ${names}, open ${ports}.`;
  if (kind === "probe-port")
    return {
      text: `${size} nodes cannot probe each other.`,
      past: `${size} nodes could not probe each other`,
      proof: "TCP works between them.",
      cure: cure(PROBE_PORT_TEXT),
    };
  return {
    text: `${size} nodes reach Consul's servers, but not each other.`,
    past: `${size} nodes could not reach each other`,
    proof: "Consul may report them as failed from time to time.",
    cure: cure(BOTH_PORTS_TEXT),
  };
}
