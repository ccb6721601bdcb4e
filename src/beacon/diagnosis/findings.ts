/**
 * Turns the faults that the ends of links signed into findings, each with a kind, a place and a level. The verdict
 * passes all links of the cluster, and the check "Network" those that its node can see. Pure.
 */
import { hasEnoughProbesToJudge } from "../quality/peer-measurements.js";
import type { LinkView } from "../quality/links.js";
import { median } from "../quality/statistics.js";
import type { PathTrace, UnreachedServer } from "../records/codecs/link-codec.js";
import type { NodeView } from "../trust/node-view.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { BusyPeriod, NodeState } from "../records/record.js";
import type { AgentHint } from "./causes/agent-causes.js";
import { busyPeriodOf, isInGracePeriod } from "./causes/busy.js";
import { type ClockHint, isCausedByClock } from "./causes/clocks.js";
import { type GroupHint, groupHintOf } from "./causes/closed-group.js";
import { withCounters } from "./causes/counters.js";
import type { NodeCauseHint } from "./causes/node-causes.js";
import type { ShortageHint } from "./causes/shortages.js";
import type { NodeCounters } from "./causes/words.js";
import { stallsExplainDelay } from "./detect/stalls.js";
import {
  commonStartMs,
  type Network,
  networkOf,
  NODE_OUTAGE_SPREAD_MS,
  type ReportedLink,
} from "./evidence/network.js";
import { compareKinds, type FindingKind, type FaultLevel } from "./kinds.js";
import { compareIssues, endsOf, isOutage, type LinkIssue, type LinkIssueOptions, linkIssuesOf } from "./link-issue.js";
import { FAULT_SCOPES, isLocal, type Place, type PlacedFault, placeFaults } from "./places.js";
import type { PortsHint } from "./reach/words.js";
import type { GapHint, QuorumHint } from "./summary/quorum.js";

export interface Finding extends Place {
  kind: FindingKind;
  level: FaultLevel;
  /** The fault began at this time, in Unix milliseconds. */
  sinceMs?: number;
  /**
   * `links` counts the faulty links that the finding explains, and `worst` is one of them. A node that is down can have
   * none.
   */
  links: number;
  worst?: LinkIssue;
  /** The median, over the finding's links, of the share of flows that fail or of replies that are late. */
  shareRatio?: number;
  /** A dead link, or one with dead paths, can have a trace from each side. */
  traces?: readonly NodeTrace[];
  /** The hint comes from what the nodes report about themselves. It refines the advice, but never the level. */
  hint?: CauseHint;
  /** The counters of the finding's nodes. Those of a node without an entry are unknown. */
  counters?: readonly NodeCounters[];
  /** True if the node's other links have recovered from the fault (history/clearing.ts). */
  isClearing?: true;
}

/** `node` has signed this trace. */
export type NodeTrace = PathTrace & { node: string };

/** The node cannot reach this server's RPC port. */
export type ServerHint = Omit<UnreachedServer, "sinceMs"> & { type: "server"; name?: string };

export type CauseHint =
  | QuorumHint
  | GapHint
  | ServerHint
  | AgentHint
  | ClockHint
  | GroupHint
  | NodeCauseHint
  | ShortageHint
  | PortsHint
  /** The node runs this service and has no sidecar, so the finding rests on handshakes with its Consul agent. */
  | { type: "target-host"; service: string }
  /** The node probes nobody either, which no firewall explains. */
  | { type: "no-peers" }
  /** The dead links have had no reply since they were first probed. */
  | { type: "never-worked" }
  /** The node's own stalls explain the delay. */
  | { type: "stalled"; node: string }
  /** The delay began with a jump in the node's own traffic. */
  | ({ type: "busy"; node: string } & Pick<BusyPeriod, "kbit" | "isSending">)
  /** The probes arrive, but their replies do not. */
  | { type: "replies-blocked" }
  /** The node receives probes from an address that belongs to no node. */
  | { type: "unknown-sender"; node: string; address: string };

export interface SignedLinks {
  links: readonly LinkView[];
  /** The nodes whose records were read. */
  nodes: ReadonlyMap<string, NodeView>;
  nowMs: number;
  /** A fault that ended after this time still counts as active. By default no ended fault does. */
  badAfterMs?: number | undefined;
  /** A node's zone and rack default to those in its record. */
  labelsOf?: Network["labelsOf"];
  closedGroup?: ReadonlySet<string>;
}

/** The faults of each faulty link, worst first. */
export type FaultsByLink = ReadonlyMap<LinkView, readonly [LinkIssue, ...LinkIssue[]]>;

/**
 * The Consul check of a stopped sidecar turns critical within this time. If it still passes then, the sidecar is
 * running.
 */
const MIN_UPTIME_MS = 20_000;
/**
 * A peer's link report shows whether probes still reach it only if the report's window ends this long after the outage
 * began.
 */
const MIN_REPORT_AFTER_OUTAGE_MS = 10_000;
/** An outage that began this soon after its link was first judged began with the first probes that count. */
const FIRST_PROBES_MS = 25_000;

export function faultsByLink(
  { links, nodes, nowMs, badAfterMs }: SignedLinks,
  { hasGracePeriods = true } = {},
): FaultsByLink {
  const hasRunSince = (node: string, sinceMs: number): boolean => hasSidecarRunSince(nodes.get(node), sinceMs, nowMs);
  const stateOf = (node: string) => nodes.get(node)?.state?.record;
  const options: LinkIssueOptions = {
    badAfterMs,
    hasRunSince,
    isInGracePeriod: (fault, signer, peer) =>
      hasGracePeriods && isInGracePeriod(fault, { signer: stateOf(signer), peer, peerState: stateOf(peer) }, nowMs),
  };
  const faults = new Map<LinkView, [LinkIssue, ...LinkIssue[]]>();
  for (const link of links) {
    const [worst, ...others] = hasEnoughProbesToJudge(link) ? linkIssuesOf(link, options) : [];
    if (worst !== undefined) faults.set(link, [worst, ...others]);
  }
  return faults;
}

/** Leaves out the links that are silent because of a wrong clock. They say nothing about the network. */
export function linksDespiteClocks(
  links: readonly LinkView[],
  wrong: ReadonlyMap<string, number>,
): readonly LinkView[] {
  if (wrong.size === 0) return links;
  return links.filter((link) => !linkIssuesOf(link, {}).some((issue) => isCausedByClock(issue, wrong)));
}

/** Returns the findings, worst first. `allFaults` can also have the faults of other links, which are ignored. */
export function findingsOf(signed: SignedLinks, allFaults: FaultsByLink): Finding[] {
  const { links, nodes, nowMs, labelsOf, closedGroup } = signed;
  const faults = new Map<LinkView, readonly LinkIssue[]>();
  for (const link of allFaults.size === 0 ? [] : links) {
    const ofLink = allFaults.get(link);
    if (ofLink !== undefined) faults.set(link, ofLink);
  }
  if (faults.size === 0) return [];
  const stateOf = (node: string) => nodes.get(node)?.state?.record;
  const network = networkOf(links, labelsOf ?? ((node) => stateOf(node) ?? {}));
  const evidence = { ...network, atMs: nowMs, stateOf, closedGroup };
  const first = placeFaults({ ...evidence, faults });
  const shared = faultsByLink({ ...signed, links: links.filter(hasSharedDelay(first)) }, { hasGracePeriods: false });
  const places = shared.size === 0 ? first : placeFaults({ ...evidence, faults: new Map([...faults, ...shared]) });
  return places
    .map((placed) => withCounters(buildFinding(placed, nodes, nowMs), (node) => nodes.get(node)))
    .sort(compareFindings);
}

/**
 * A busy node's grace period lowers the level of only its own links. If other links have the same delay, that would split
 * one fault into a bad and a degraded part. The returned function tells the links of the degraded part.
 */
function hasSharedDelay(places: readonly PlacedFault[]): (link: LinkView) => boolean {
  const delays = places.filter(({ issues }) => issues[0]?.kind === "slow");
  const wide = delays.filter(({ level, place }) => level === "degraded" && !isLocal(place));
  const parts = delays.some(({ level }) => level === "bad") ? wide : [];
  return (link) => parts.some(({ explained }) => explained.has(link));
}

/** Sorts the worst finding first: by level, and then by scope in the order host, cluster, boundary, link. */
export function compareFindings(a: Finding, b: Finding): number {
  const rank = ({ scope }: Finding): number => (scope === "host" ? -FAULT_SCOPES.length : -FAULT_SCOPES.indexOf(scope));
  return (
    Number(a.level !== "bad") - Number(b.level !== "bad") ||
    rank(a) - rank(b) ||
    b.links - a.links ||
    (a.worst && b.worst ? compareIssues(a.worst, b.worst) : compareKinds(a, b))
  );
}

export function isFailedInConsul(view: NodeView | undefined): boolean {
  return view?.fault?.what === "agent-down" || view?.fault?.what === "node-down";
}

/**
 * Returns whether the node's sidecar has been running long enough since `sinceMs` to have replied to probes. After a
 * start or a stall, its peers' records still show the outage for some seconds.
 */
function hasSidecarRunSince(view: NodeView | undefined, sinceMs: number, nowMs: number): boolean {
  if (
    view?.state === undefined ||
    view.alive === false ||
    view.fault?.what === "sidecar-down" ||
    isFailedInConsul(view)
  )
    return false;
  const { issuedAtMs, stalledAtMs = 0 } = view.state.record;
  const startedMs = startOf(view.state.record);
  const hasSignedSince = issuedAtMs - sinceMs > MIN_UPTIME_MS / 2;
  return nowMs - Math.max(startedMs, stalledAtMs, hasSignedSince ? 0 : sinceMs) > MIN_UPTIME_MS;
}

/** Returns whether the node's sidecar is so new that its peers' records can still show the time without it. */
export function hasJustStarted({ state }: NodeView, nowMs: number): boolean {
  const isStartKnown = state?.record.links?.some(({ watchedSinceMs }) => watchedSinceMs !== undefined);
  return state !== undefined && isStartKnown === true && nowMs - startOf(state.record) <= MIN_UPTIME_MS;
}

function startOf({ issuedAtMs, links = [] }: NodeState): number {
  return Math.min(issuedAtMs, ...links.map(({ watchedSinceMs = Infinity }) => watchedSinceMs));
}

function buildFinding(placed: PlacedFault, nodes: SignedLinks["nodes"], nowMs: number): Finding {
  const { place, level, issues, explained } = placed;
  const worst = issues.reduce((one, other) => (compareIssues(other, one) < 0 ? other : one));
  const alike = issues.filter(({ kind }) => kind === worst.kind);
  const times = alike.flatMap(({ sinceMs }) => sinceMs ?? []);
  const spreadMs = place.scope === "host" && worst.kind === "no-answer" ? NODE_OUTAGE_SPREAD_MS : undefined;
  const sinceMs = times.length === 0 ? undefined : commonStartMs(times, spreadMs);
  const shareRatio = median(alike.map((issue) => issue.shareRatio));
  const hint = isOutage(worst)
    ? findOutageHint(placed, worst, nodes)
    : (findBusyHint(place, alike, nodes, nowMs) ?? findStallHint(place, alike, nodes));
  let { kind } = worst;
  if (kind === "late-tail" && hint?.type === "stalled") kind = "host-stalled";
  if (kind === "tcp" && place.scope === "host" && isFailedInConsul(nodes.get(place.nodes[0] ?? "")))
    kind = "consul-port";
  return omitUndefined({ kind, level, ...place, sinceMs, links: explained.size, worst, shareRatio, hint });
}

function findBusyHint(
  place: Place,
  issues: readonly LinkIssue[],
  nodes: SignedLinks["nodes"],
  nowMs: number,
): CauseHint | undefined {
  const delays = issues.filter(({ kind }) => kind === "late-tail" || kind === "slow");
  const suspects =
    place.scope === "cluster" ? [...nodes.keys()] : (place.sides?.flatMap((side) => side.nodes) ?? place.nodes);
  const hints = suspects.toSorted().flatMap((node) => {
    const state = nodes.get(node)?.state?.record;
    for (const { kind, level, sinceMs = 0, untilMs = nowMs } of state?.busyPeriods === undefined ? [] : delays) {
      // A delay in its grace period can have paused, and then has a later start than the traffic.
      const canResume = isLocal(place) && kind === "slow" && level === "degraded";
      const period = busyPeriodOf(state, { sinceMs, untilMs }, canResume);
      if (period !== undefined) return { type: "busy" as const, node, kbit: period.kbit, isSending: period.isSending };
    }
    return [];
  });
  // Among many nodes, the traffic of some jumps by chance. The heaviest is the most likely to fill a shared link.
  return isLocal(place) ? hints[0] : hints.toSorted((a, b) => b.kbit - a.kbit)[0];
}

function findStallHint(place: Place, issues: readonly LinkIssue[], nodes: SignedLinks["nodes"]): CauseHint | undefined {
  if (place.scope !== "host" && place.scope !== "link") return undefined;
  const delays = issues.filter(({ kind }) => kind === "late-tail" || kind === "slow");
  const stalledUsOf = (name: string): number => {
    const { shareRatio = 0, delayUs = 0 } = nodes.get(name)?.state?.record.stalls ?? {};
    return shareRatio * delayUs;
  };
  // If both ends of a link stall, the one that stalls more is named.
  const node = place.nodes
    .toSorted((a, b) => stalledUsOf(b) - stalledUsOf(a))
    .find(
      (name) =>
        delays.filter((delay) => stallsExplainDelay(delay, nodes.get(name)?.state?.record)).length * 2 > delays.length,
    );
  return node === undefined ? undefined : { type: "stalled", node };
}

function findOutageHint(placed: PlacedFault, { kind }: LinkIssue, nodes: SignedLinks["nodes"]): CauseHint | undefined {
  const { place, group, explained } = placed;
  if (kind === "probe-port") {
    const own = place.scope === "host" ? nodes.get(place.nodes[0] ?? "")?.state?.record : undefined;
    if (own !== undefined && own.links === undefined) return { type: "no-peers" };
    const sparesOthers = [...nodes.values()].some(({ name, state }) => state !== undefined && !group?.has(name));
    return findFirewallHint(placed, nodes) ?? (group && sparesOthers ? groupHintOf(group) : undefined);
  }
  if (group !== undefined) return groupHintOf(group);
  return [...explained].every(([link, [issue]]) => hasNeverWorked(link, issue)) ? { type: "never-worked" } : undefined;
}

function hasNeverWorked({ fromA, fromB }: ReportedLink, { sinceMs = Infinity }: Partial<LinkIssue> = {}): boolean {
  const reports = [fromA, fromB].flatMap((end) => (end !== undefined && end.report.sent > 0 ? end.report : []));
  return reports.every(
    ({ received, watchedSinceMs = 0 }) => received === 0 && sinceMs - watchedSinceMs < FIRST_PROBES_MS,
  );
}

function findFirewallHint({ issues, explained }: PlacedFault, nodes: SignedLinks["nodes"]): CauseHint | undefined {
  for (const node of new Set(issues.flatMap(endsOf))) {
    const address = nodes.get(node)?.state?.record.unknownSender;
    if (address !== undefined) return { type: "unknown-sender", node, address };
  }
  const isArriving = [...explained].some(([{ a, fromA, fromB }, [issue]]) =>
    issue?.signers.some(({ node }) => {
      const { isReceiving, endMs = 0 } = (node === a.name ? fromB : fromA)?.report ?? {};
      return isReceiving === true && endMs > (issue.sinceMs ?? 0) + MIN_REPORT_AFTER_OUTAGE_MS;
    }),
  );
  return isArriving ? { type: "replies-blocked" } : undefined;
}
