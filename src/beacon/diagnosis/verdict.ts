/**
 * Assesses the health of the cluster's network: which nodes and links are bad, how, and since when. It adds what Consul
 * and the operator know about the nodes to the diagnosis of findings.ts. The web page, `top`, the status line above the
 * CLI's tables and the alerts all show this result. Pure.
 */
import { workloadName } from "../records/workload-name.js";
import { isTrusted, type NodeFault, type NodeView, type DependencyOutage } from "../trust/node-view.js";
import type { TrustState } from "../trust/trust-state.js";
import { hasEnoughProbesToJudge, msUntilEnoughProbes } from "../quality/peer-measurements.js";
import { type LinkView, measuredLinks } from "../quality/links.js";
import { compareFindings, type Finding, findingsOf, isDecided, isFailedInConsul } from "./findings.js";
import type { FindingKind, FaultLevel } from "./kinds.js";
import { type PastFault, pastFaults, outageStartOf } from "./past.js";
import { type LinkEndNames, endsOf } from "./places.js";
import { signedFaultsOf } from "./signed-faults.js";
import { type LinkTestSummary, summarizeLinkTests } from "./test-coverage.js";
import { compareIssues, linkKeyOf, type LinkIssue, linkIssueOf } from "./link-issue.js";

export type { PastFault };

/** The cluster's state is the first one in this list that applies. */
export const CLUSTER_STATES = [
  "consul-silent",
  "hosts-down",
  "hosts-bad",
  "links-bad",
  "hosts-refused",
  "measuring",
  "over",
  "good",
  "nothing-measured",
] as const;

/** A node in one of these categories is counted, but does not affect the cluster's health. */
export const EXCLUSION_REASONS = ["left", "maintenance", "no-sidecar", "other-cluster", "not-trusted"] as const;

export interface ClusterHealth {
  state: (typeof CLUSTER_STATES)[number];
  /** The field is true if an operator should investigate. */
  isBad: boolean;
  /** `degraded` lies between good and bad. `unknown` means that too little has been measured. */
  level: FaultLevel | "good" | "unknown";
  /** The findings are sorted with the worst first. */
  findings: readonly Finding[];
  /** This counts the trusted nodes with a sidecar, including unresponsive ones. */
  hosts: number;
  /** This counts the nodes that are up according to Consul or to this sidecar's own probes. */
  reached: number;
  silent: readonly DependencyOutage[];
  /** These nodes had a sidecar and are unresponsive. */
  missed: readonly UnresponsiveHost[];
  /** These nodes are responsive, but a bad finding names them. The worst is first. */
  suspects: readonly SuspectHost[];
  /** The list has all bad links, worst first, except those of unresponsive nodes. */
  bad: readonly LinkIssue[];
  /** The list has all degraded links, worst first, except those of unresponsive nodes. */
  degraded: readonly LinkIssue[];
  /**
   * This summarizes which tests (loss, packet size, paths, TCP) the measured links had. It is absent if no link is
   * measured.
   */
  tested?: LinkTestSummary;
  /**
   * The records of these nodes are refused, because of a key that differs from the pinned one, a duplicate ID, or two
   * contradicting signed states.
   */
  refused: readonly { node: string; trust: TrustState }[];
  /**
   * `measured` counts the links with a result. `waiting` counts those that are undecided, need more probes or are still
   * expected.
   */
  measured: number;
  waiting: number;
  /**
   * The links that are not measured yet need about this much more time. The field is absent unless all of them are
   * already being probed.
   */
  readyInMs?: number;
  /** These nodes have no link yet. */
  unlinked: readonly string[];
  /** The list has at most 100 bad faults that ended in the last day, newest first. */
  past: readonly PastFault[];
  /**
   * The list has the degraded faults and single interruptions that ended in the last day. They do not affect the state.
   */
  pastDegraded: readonly PastFault[];
  /** An operator has acknowledged these faults, so they do not affect the state until `untilMs`. */
  known: readonly AcknowledgedFault[];
  aside: Readonly<Record<(typeof EXCLUSION_REASONS)[number], number>>;
}

/** These details come from the node's last signed state. */
interface HostDetails {
  zone?: string;
  /** The list has the display names of the node's running and pending workloads. */
  workloads: readonly string[];
}

export interface UnresponsiveHost extends HostDetails {
  node: string;
  what: NodeFault["what"];
  /** The field is true if Consul reports the node as down. Otherwise the node is only unresponsive. */
  isDown: boolean;
  sinceMs?: number;
  /**
   * According to the peers' signed faults, the node stopped replying at this time. `sinceMs` is when this process
   * noticed it.
   */
  silentSinceMs?: number;
  /** `observers` counts the nodes that probe this one, and `witnesses` those of them that get no reply. */
  witnesses: number;
  observers: number;
  /**
   * The field is present if the node is running, and Consul reports it as failed only because of this network fault.
   */
  cause?: Finding;
}

export interface SuspectHost extends HostDetails, Omit<Finding, "scope" | "level" | "nodes"> {
  node: string;
  worst: LinkIssue;
}

export interface AcknowledgedFault {
  node: string;
  untilMs: number;
  what: FindingKind | "down";
}

export interface ClusterHealthInputs {
  nodes: readonly NodeView[];
  silent: readonly DependencyOutage[];
  nowMs: number;
  /** The caller can pass the probed links if it has them. Otherwise they are computed from the nodes. */
  links?: readonly LinkView[];
  /** A fault that ended after this time still counts as active. By default no ended fault does. */
  badAfterMs?: number;
}

/** Only these trust states raise an alarm. The others are trusted or temporary, as for a new or returning node. */
const TRUST_CONFLICT_STATES: ReadonlySet<TrustState> = new Set(["pin-conflict", "id-collision", "equivocation"]);
/** The cluster's state still mentions a fault for this long after the fault has ended. */
const SHOW_ENDED_FAULT_FOR_MS = 300_000;
/**
 * The Consul check of a stopped sidecar turns critical within this time. If it still passes then, the sidecar is
 * running.
 */
const MIN_UPTIME_MS = 20_000;
/** Each node has links to this many peers, or to all peers in a smaller cluster. */
export const LINKS_PER_NODE = 8;

export function clusterHealthOf({
  nodes,
  silent,
  nowMs,
  links = measuredLinks(nodes, nowMs),
  badAfterMs,
}: ClusterHealthInputs): ClusterHealth {
  const outages = silent.filter((one) => one.source === "this-host" || outageHidesNodeStates(one, silent));
  const byName = new Map(nodes.map((view) => [view.name, view]));
  const aside = { left: 0, maintenance: 0, "no-sidecar": 0, "other-cluster": 0, "not-trusted": 0 };
  const known = new Map<string, AcknowledgedFault>();
  const missed: UnresponsiveHost[] = [];
  const refused: ClusterHealth["refused"][number][] = [];
  /** Only the links between these nodes are diagnosed. */
  const present = new Map<string, NodeView>();
  for (const view of nodes) {
    const { name, trust } = view;
    const reason = exclusionReasonOf(view);
    const untilMs = acknowledgedUntilMs(view, nowMs);
    if (reason !== undefined) aside[reason] += 1;
    else if (!isUnresponsive(view)) {
      if (TRUST_CONFLICT_STATES.has(trust)) refused.push({ node: name, trust });
      else present.set(name, view);
    } else if (untilMs === undefined) missed.push(unresponsiveHostOf(view, nodes));
    else known.set(name, { node: name, untilMs, what: "down" });
  }
  // Consul can report a node as failed because of its network, so the links of such a node are diagnosed too.
  const failed = new Set(missed.filter(({ node }) => isFailedInConsul(byName.get(node))).map(({ node }) => node));
  const isCounted = (name: string): boolean => present.has(name) || failed.has(name);
  const isOwn = ([a, b]: LinkEndNames): boolean => present.has(a) && present.has(b);
  const counted = links.filter(({ a, b }) => isCounted(a.name) && isCounted(b.name));
  const hasRunSince = (node: string, sinceMs: number): boolean => hasSidecarRunSince(present.get(node), sinceMs, nowMs);
  const signed = counted
    .filter(hasEnoughProbesToJudge)
    .flatMap((link) => withCurrentValue(linkIssueOf(link, { usualUs: link.estimateUs, badAfterMs, hasRunSince }), link))
    .sort(compareIssues);
  const issues = signed.filter((issue) => {
    const ends = endsOf(issue).flatMap((node) => {
      const untilMs = acknowledgedUntilMs(byName.get(node), nowMs);
      return untilMs === undefined ? [] : [{ node, untilMs, what: issue.kind }];
    });
    for (const end of ends) if (!known.has(end.node)) known.set(end.node, end);
    return ends.length === 0;
  });
  const own = counted.filter(({ a, b }) => isOwn([a.name, b.name]));
  const ownIssues = issues.filter((issue) => isOwn(endsOf(issue)));
  const faultyPairs = new Set(signed.map(linkKeyOf));
  const judged = own.filter((link) => isDecided(link) || faultyPairs.has(linkKeyOf({ from: link.a, to: link.b })));
  const ofPresent = findingsOf({ links: own, issues: ownIssues, nodes: byName });
  const withFailed = failed.size === 0 ? [] : findingsOf({ links: counted, issues, nodes: byName });
  for (const host of missed) attachNetworkCause(host, withFailed, issues);
  const findings = [...missed.flatMap(unresponsiveNodeFindings), ...ofPresent].sort(compareFindings);
  const bad = ownIssues.filter(({ level }) => level === "bad");
  const suspects = ofPresent.flatMap(({ scope, level, nodes: [node = ""], worst, ...finding }) =>
    scope === "host" && level === "bad" && worst
      ? [{ node, worst, ...finding, ...hostDetailsOf(byName.get(node)) }]
      : [],
  );
  const waiting = countUnmeasuredLinks([...present.keys()], own, new Set(judged));
  const isDown = (node: string): boolean =>
    known.get(node)?.what === "down" ||
    missed.some((host) => host.node === node && host.cause === undefined && host.what !== "agent-down");
  const ofLastDay = signedFaultsOf(nodes, isDown, nowMs);
  for (const host of missed) Object.assign(host, outageStartOf(host.node, ofLastDay));
  const ended = pastFaults(ofLastDay, nowMs);
  const past = ended.filter(({ level }) => level === "bad");
  const tested = summarizeLinkTests(judged.filter(({ a, b }) => !known.has(a.name) && !known.has(b.name)));
  const state = firstApplicableState({
    "consul-silent": outages.length > 0,
    "hosts-down": missed.length > 0,
    "hosts-bad": suspects.length > 0,
    "links-bad": bad.length > 0,
    "hosts-refused": refused.length > 0,
    "nothing-measured": present.size < 2,
    measuring: waiting.waiting > 0,
    over: past[0] !== undefined && past[0].isCutShort !== true && past[0].untilMs > nowMs - SHOW_ENDED_FAULT_FOR_MS,
  });
  const isBad = CLUSTER_STATES.indexOf(state) < CLUSTER_STATES.indexOf("measuring");
  const isKnown = state === "good" || state === "over";
  return {
    state,
    isBad,
    level: isBad ? "bad" : findings.length > 0 ? "degraded" : isKnown ? "good" : "unknown",
    findings,
    hosts: present.size + missed.length + nodes.filter(({ name }) => known.get(name)?.what === "down").length,
    reached: [...present.values()].filter(({ alive }) => alive === true).length,
    silent: outages,
    missed,
    suspects,
    bad,
    degraded: ownIssues.filter(({ level }) => level === "degraded"),
    ...(tested && { tested }),
    refused,
    measured: judged.length,
    ...waiting,
    past,
    pastDegraded: ended.filter(({ level }) => level !== "bad"),
    known: [...known.values()],
    aside,
  };
}

/** Replaces an active fault's worst value with the link's current value, so that the status line matches the tables. */
function withCurrentValue(issue: LinkIssue | undefined, { rtt, lossRatio = 1 }: LinkView): LinkIssue[] {
  if (issue === undefined) return [];
  if (issue.untilMs !== undefined || lossRatio === 1) return [issue];
  if (issue.kind === "slow" && rtt !== undefined && rtt.p50Us > (issue.usualUs ?? 0))
    return [{ ...issue, rttUs: rtt.p50Us }];
  return [issue.kind === "loss" && lossRatio > 0 ? { ...issue, lossRatio } : issue];
}

/** Returns a function that looks up a link's bad or degraded issue. */
export function linkIssueLookup({
  bad,
  degraded,
}: Pick<ClusterHealth, "bad" | "degraded">): (link: Pick<LinkView, "a" | "b">) => LinkIssue | undefined {
  const issues = new Map([...bad, ...degraded].map((issue) => [linkKeyOf(issue), issue]));
  return ({ a, b }) => issues.get(linkKeyOf({ from: a, to: b }));
}

/**
 * Returns whether this outage of Consul makes the nodes' current state unknown. That is not so if the local agent only
 * refuses requests about itself, because it still forwards the others.
 */
export function outageHidesNodeStates({ source, reason }: DependencyOutage, all: readonly DependencyOutage[]): boolean {
  const ofConsul = all.filter((one) => one.source !== "this-host");
  return source !== "this-host" && (source !== "consul-agent" || reason === "no-answer" || ofConsul.length > 1);
}

function firstApplicableState(applies: Partial<Record<ClusterHealth["state"], boolean>>): ClusterHealth["state"] {
  // With fewer than two nodes there is no link to wait for.
  const order = CLUSTER_STATES.filter((state) => state !== "measuring" || applies["nothing-measured"] !== true);
  return order.find((state) => applies[state]) ?? "good";
}

function exclusionReasonOf({ trust, fault, beacon }: NodeView): (typeof EXCLUSION_REASONS)[number] | undefined {
  if (trust === "federated") return "other-cluster";
  // A dead server also has no sidecar, because Consul removes it from the catalog, but it must count as down.
  if (trust === "no-sidecar" && fault?.what !== "node-down" && fault?.what !== "agent-down")
    return fault?.what === "removed" ? "left" : "no-sidecar";
  if (fault?.isMaintenance === true) return "maintenance";
  // An unlisted node, and any node in open mode, is untrusted by the operator's choice. An `unverified` node has a
  // beacon only in open mode.
  return trust === "unlisted" || (trust === "unverified" && beacon !== undefined) ? "not-trusted" : undefined;
}

/**
 * Returns whether the node, its Consul agent or its sidecar is down. A node that is alive in Consul and only fails to
 * reply to this sidecar's probes is not: its links are diagnosed instead. Consul lists only sidecars that ran within
 * the last day.
 */
function isUnresponsive({ alive, fault }: NodeView): boolean {
  if (alive === false) return true;
  return fault?.what === "agent-down" || fault?.what === "sidecar-down" || (fault?.what === "no-answer" && !alive);
}

function unresponsiveHostOf(view: NodeView, nodes: readonly NodeView[]): UnresponsiveHost {
  const { name, alive, fault } = view;
  const reports = nodes.flatMap((other) =>
    other === view || isUnresponsive(other) || !isTrusted(other.trust)
      ? []
      : (other.state?.record.links ?? []).filter(({ peer, sent }) => peer === name && sent > 0),
  );
  const silent = reports.filter(({ faults, received }) =>
    faults === undefined ? received === 0 : faults.some(({ what, untilMs }) => what === "no-answer" && !untilMs),
  );
  return {
    node: name,
    what: fault?.what ?? "node-down",
    isDown: alive === false,
    witnesses: silent.length,
    observers: reports.length,
    ...hostDetailsOf(view),
    ...(fault?.sinceMs === undefined ? {} : { sinceMs: fault.sinceMs }),
  };
}

/**
 * Returns whether the node's sidecar has been running long enough since `sinceMs` to have replied to probes. After a
 * start or a stall, its peers' records still show the outage for some seconds.
 */
function hasSidecarRunSince(view: NodeView | undefined, sinceMs: number, nowMs: number): boolean {
  if (view?.state === undefined) return false;
  const { issuedAtMs, stalledAtMs = 0, links = [] } = view.state.record;
  const startedMs = Math.min(issuedAtMs, ...links.map(({ watchedSinceMs = Infinity }) => watchedSinceMs));
  const hasSignedSince = issuedAtMs - sinceMs > MIN_UPTIME_MS / 2;
  return nowMs - Math.max(startedMs, stalledAtMs, hasSignedSince ? 0 : sinceMs) > MIN_UPTIME_MS;
}

/**
 * Sets `host.cause` if Consul's gossip fails because of the node's network or a blocked port, although the node is
 * running.
 */
function attachNetworkCause(host: UnresponsiveHost, findings: readonly Finding[], issues: readonly LinkIssue[]): void {
  const cause = findings.find(({ scope, nodes }) => scope === "host" && nodes[0] === host.node);
  if (cause === undefined || cause.kind === "no-answer" || cause.kind === "disputed") return;
  // Only the faults `consul-port` and `some-paths` prove that the node is running. Others might date from before it
  // died.
  const isSilent = issues.some((issue) => issue.kind === "no-answer" && endsOf(issue).includes(host.node));
  const needsReplies = cause.kind === "consul-port" || cause.kind === "some-paths";
  if (host.what === "agent-down" || (needsReplies && !isSilent)) host.cause = cause;
}

/**
 * Returns the finding for an unresponsive node. There is none if only its Consul agent is down, which is not a network
 * fault.
 */
function unresponsiveNodeFindings({ node, what, sinceMs, witnesses, cause }: UnresponsiveHost): Finding[] {
  if (cause !== undefined) return [cause];
  if (what === "agent-down") return [];
  const since = sinceMs === undefined ? {} : { sinceMs };
  return [{ kind: "no-answer", scope: "host", level: "bad", nodes: [node], links: witnesses, ...since }];
}

function acknowledgedUntilMs(view: NodeView | undefined, nowMs: number): number | undefined {
  return (view?.knownUntilMs ?? 0) > nowMs ? view?.knownUntilMs : undefined;
}

function hostDetailsOf(view: NodeView | undefined): HostDetails {
  const { zone, workloads = [] } = view?.state?.record ?? {};
  return {
    ...(zone === undefined ? {} : { zone }),
    workloads: workloads.filter(({ status }) => status === "running" || status === "pending").map(workloadName),
  };
}

/**
 * Counts the links that are not measured yet. In a fully meshed cluster every link counts, including those that new
 * nodes do not have yet. A larger cluster resamples a quarter of its links regularly, so there a node's new links count
 * only until most of its links are settled.
 */
function countUnmeasuredLinks(
  hosts: readonly string[],
  links: readonly LinkView[],
  settled: ReadonlySet<LinkView>,
): Pick<ClusterHealth, "waiting" | "readyInMs" | "unlinked"> {
  const isSmall = hosts.length <= LINKS_PER_NODE + 1;
  const counts = new Map(hosts.map((name) => [name, { settled: 0, new: 0 }]));
  for (const link of links)
    for (const { name } of [link.a, link.b]) {
      const count = counts.get(name);
      if (count !== undefined) count[settled.has(link) ? "settled" : "new"] += 1;
    }
  const isNew = ({ name }: { name: string }): boolean => {
    const count = counts.get(name) ?? { settled: 0, new: 0 };
    return isSmall || count.settled <= count.new;
  };
  const unsettled = links.filter(
    (link) => !settled.has(link) && (hasEnoughProbesToJudge(link) || isNew(link.a) || isNew(link.b)),
  );
  const unlinked = hosts.filter((name) => counts.get(name)?.settled === 0 && counts.get(name)?.new === 0);
  const unlinkedCount = unlinked.length;
  // In a small cluster, each unlinked node will get a link to every other node. Each pair counts once.
  const expectedLinks = isSmall
    ? unlinkedCount * (hosts.length - unlinkedCount) + (unlinkedCount * (unlinkedCount - 1)) / 2
    : unlinkedCount * LINKS_PER_NODE;
  const readyInMs = unsettled.reduce((longest, link) => Math.max(longest, msUntilEnoughProbes(link)), 0);
  // An estimated waiting time of a minute or more is dropped, because it comes from too few probes to show their rate.
  const isKnown = expectedLinks === 0 && readyInMs > 0 && readyInMs < 60_000;
  return { waiting: unsettled.length + expectedLinks, unlinked, ...(isKnown ? { readyInMs } : {}) };
}
