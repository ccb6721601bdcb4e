/**
 * Sums up the diagnosis and the history as the state of the cluster. The web page, `top`, the status line above the
 * CLI's tables and the alerts all show this result. Pure.
 */
import type { DependencyOutage, NodeView } from "../trust/node-view.js";
import { hasEnoughProbesToJudge, msUntilEnoughProbes } from "../quality/peer-measurements.js";
import type { LinkView } from "../quality/links.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { SlowPort } from "../records/record.js";
import { isAboutClock } from "./causes/clocks.js";
import { withCounters } from "./causes/counters.js";
import { type LostZone, lostZonesOf } from "./causes/lost-zones.js";
import { diagnoseCluster, type Diagnosis, type DiagnosisInputs, suspectsOf } from "./diagnosis.js";
import { compareFindings, type Finding, hasJustStarted } from "./findings.js";
import { historyOf, type History } from "./history/past.js";
import type { FaultLevel } from "./kinds.js";
import { countReachedClients, type ReachedClients } from "./reach/access.js";
import { clientsOf, currentStatesOf } from "./reach/calls.js";
import { workloadPortFindings } from "./reach/rule.js";
import { agentFindings, agentHintsOf, withAgentHint, withAgentHints } from "./summary/agent-findings.js";
import { type DownWorkloadReport, downWorkloadsOf } from "./summary/down-workloads.js";
import { type EndedFault, isBadFault, joinFaults, type PresentFault } from "./summary/faults.js";
import { findLatencyRises, type LatencyRise } from "./summary/latency-rises.js";
import { markCutOffHosts } from "./summary/members.js";
import {
  flappingFindings,
  nomadClientFindings,
  notPublishingFindings,
  ownNodeFinding,
  tooBusyFindings,
} from "./summary/node-findings.js";
import {
  countsForWork,
  type SilenceFilter,
  silenceLookup,
  type Silenced,
  withoutSilenced,
} from "./silences/matching.js";
import { withTraces } from "./summary/hops.js";
import { nomadServerFindings } from "./summary/servers.js";
import { type LinkTestSummary, summarizeLinkTests } from "./summary/test-coverage.js";
import { type WatchdogReports, watchdogReportsOf } from "./summary/watchdog-reports.js";
import { judgeWatchedHosts, type WatchedHost } from "./summary/watched-hosts.js";
import { endsOf, linkKeyOf, type LinkIssue } from "./link-issue.js";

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

export interface ClusterHealth
  extends Omit<Diagnosis, "present" | "links" | "faults" | "judged">, Silenced, WatchdogReports {
  state: (typeof CLUSTER_STATES)[number];
  /** True if an operator should investigate. */
  isBad: boolean;
  /** `degraded` lies between good and bad. `unknown` means that too little has been measured. */
  level: FaultLevel | "good" | "unknown";
  /** The number of trusted nodes with a sidecar, including unresponsive ones. */
  hosts: number;
  /** The number of nodes that are up according to Consul or to this sidecar's own probes. */
  reached: number;
  silent: readonly DependencyOutage[];
  /** The cluster is seen from this node, which has no good link to any other, so the fault is probably its own. */
  isolated?: string;
  /** Each ongoing fault once. Outputs read it, and do not join `missed`, `findings` and `silenced`. */
  faults: readonly PresentFault[];
  /** The zones that have failed as a whole. Absent if there is none. */
  lostZones?: readonly LostZone[];
  /** A summary of which tests (loss, packet size, paths, TCP) the measured links had. Absent if no link is measured. */
  tested?: LinkTestSummary;
  /** Absent if no client offers a port. */
  reachedClients?: ReachedClients;
  /**
   * `measured` counts the links with a result. `waiting` counts those that are undecided, need more probes or are still
   * expected.
   */
  measured: number;
  waiting: number;
  /** The number of waiting links that are not new: an end is confirming a fault that it suspects. */
  undecided: number;
  /** The number of all links between responsive nodes, also those on which no end has a valid record. */
  allLinks: number;
  /**
   * The links that are not measured yet need about this much more time. Absent unless all of them are already being
   * probed.
   */
  readyInMs?: number;
  /** The ports that are slower than they should be. They affect no level. Absent if there is none. */
  slowPorts?: readonly (SlowPort & { node: string })[];
  /** The latencies that have risen without a fault. They affect no level. Absent if there is none. */
  rises?: readonly LatencyRise[];
  /** The node that cannot deliver the notifications. That affects no level. */
  stuckSender?: string;
  /**
   * The placed workloads that should run and do not. They make the level bad, but `state` describes only the network.
   */
  downWorkloads?: DownWorkloadReport;
  /** The list of nodes is empty, as that of a sidecar is until it has read the cluster. */
  isStarting?: true;
  /** No node of this cluster has a sidecar, not even one that is unresponsive or not trusted. */
  hasNoSidecar?: true;
  /** The reader's Consul token may not read the records that contain the links. */
  areLinksDenied?: true;
  /** The sidecar of Consul's leader would report a server that Raft does not reach. */
  isRaftWatched?: true;
  /** The ends of bad links that have just started their sidecar. Absent if there is none. */
  justStarted?: readonly string[];
  /** The hosts without a sidecar that are up, and are tested by handshakes. Absent if there is none. */
  watchedHosts?: readonly WatchedHost[];
  /** The nodes that have no link yet. */
  unlinked: readonly string[];
  /** The faults that ended in the last day, newest first. Only the bad ones affect the state. */
  ended: readonly EndedFault[];
}

export interface ClusterHealthInputs extends DiagnosisInputs {
  silent: readonly DependencyOutage[];
  /** By default all silences and `known` keys apply. */
  heeds?: SilenceFilter;
  areLinksDenied?: boolean;
}

/** The cluster's state still mentions a fault for this long after the fault has ended. */
const SHOW_ENDED_FAULT_FOR_MS = 300_000;
/** Each node has links to this many peers, or to all peers in a smaller cluster. */
export const LINKS_PER_NODE = 8;

/** The part of the cluster's health that does not depend on the faults that have ended. */
export type CurrentHealth = Omit<ClusterHealth, "state" | "ended">;

/** Returns the diagnosis, the history and their summary. A caller that shows no history calls currentHealthOf(). */
export function clusterHealthOf(inputs: ClusterHealthInputs): ClusterHealth {
  const diagnosis = diagnoseCluster(inputs);
  const { findings, ...history } = historyOf(inputs.nodes, diagnosis, inputs.nowMs);
  const clearing = suspectsOf(
    findings.filter(({ isClearing }) => isClearing),
    diagnosis.present,
  );
  return summaryOf({ ...diagnosis, findings, suspects: [...diagnosis.suspects, ...clearing] }, history, inputs);
}

/**
 * Leaves the last links of a clearing node as they are. Incidents have their own wait for such links, and a second one
 * would delay the message about a link that stays dead.
 */
export function healthForIncidentsOf(inputs: ClusterHealthInputs): ClusterHealth {
  const diagnosis = diagnoseCluster(inputs);
  return summaryOf(
    diagnosis,
    historyOf(inputs.nodes, { missed: diagnosis.missed, findings: [] }, inputs.nowMs),
    inputs,
  );
}

/** Avoids the cost of the history. The last links of a clearing node therefore keep findings of their own. */
export function currentHealthOf(inputs: ClusterHealthInputs): CurrentHealth {
  return summaryOf(diagnoseCluster(inputs), { ended: [], outageStartsMs: new Map() }, inputs);
}

/** Returns the health by which work is placed. Only accepted faults and `known` keys are left out of it. */
export function healthForWorkOf(inputs: ClusterHealthInputs): CurrentHealth {
  return currentHealthOf({ heeds: countsForWork, ...inputs });
}

/** Adds the findings about nodes to the diagnosis, takes out what is silenced, and judges what is left. */
function summaryOf(
  whole: Diagnosis,
  { ended, outageStartsMs }: Omit<History, "findings">,
  inputs: ClusterHealthInputs,
): ClusterHealth {
  const { nodes, silent, nowMs, heeds, areLinksDenied = false } = inputs;
  const outages = silent.filter((one) => one.source === "this-host" || outageHidesNodeStates(one, silent));
  const isConsulSilent = outages.some(({ source }) => source !== "this-host");
  const lost = unresponsiveHostsOf(whole, outageStartsMs);
  // A fault of a Consul agent, of a target's host or of the workloads' ports must not change where work runs.
  const reporters = heeds === countsForWork ? [] : nodes;
  const hints = agentHintsOf(reporters);
  const findingsWithin = (ms: number) => diagnoseCluster({ ...inputs, badAfterMs: nowMs - ms }).findings;
  const watched = judgeWatchedHosts(reporters, whole.findings, findingsWithin);
  const ofNodes = nodeFindingsOf(whole, inputs, isConsulSilent);
  const ofAgents = agentFindings(hints, [...whole.findings, ...ofNodes], lost);
  const clients = clientsOf(currentStatesOf(reporters.filter(({ name }) => whole.present.has(name))));
  const allFindings = [
    ...withTraces(whole.findings, whole.present),
    ...ofNodes,
    ...ofAgents,
    ...watched.findings,
    ...workloadPortFindings(clients, whole.faults, nowMs),
  ];
  const suspects = [...whole.suspects, ...suspectsOf(watched.findings, whole.present)];

  const silenceOf = silenceLookup(nodes, nowMs, heeds);
  const rest = withoutSilenced({ ...whole, missed: lost, findings: allFindings, suspects }, silenceOf, nowMs);
  const explained = (finding: Finding) => withCounters(finding, (node) => nodes.find(({ name }) => name === node));
  const ofOwnNode = isConsulSilent ? ownNodeFinding(rest) : undefined;
  const own = ofOwnNode && explained(ofOwnNode);
  const findings = withAgentHints(withOwnFinding(rest.findings, own), hints);
  const flapping = flappingFindings(rest).filter((finding) => silenceOf(finding) === undefined);
  const faults = joinFaults(rest, findings, flapping.map(explained));
  const lostZones = lostZonesOf(faults, nodes, watched.hosts);

  const { present, links: _links, faults: _faults, judged, ...diagnosis } = rest;
  const facts: HealthFacts = {
    ...diagnosis,
    findings,
    hosts: present.size + lost.length,
    reached: [...present.values()].filter(({ alive }) => alive === true).length,
    silent: outages,
    faults: faults.map((fault) => ({ ...fault, finding: withAgentHint(fault.finding, hints) })),
    ...omitUndefined({
      isolated: isolatedNodeOf(rest, own, isConsulSilent),
      lostZones: lostZones.length > 0 ? lostZones : undefined,
      downWorkloads: downWorkloadsOf(nodes),
      watchedHosts: watched.hosts.length > 0 ? watched.hosts : undefined,
      areLinksDenied: areLinksDenied || undefined,
      tested: summarizeLinkTests(unsilencedLinksOf(rest)),
      reachedClients: clients.length > 0 ? countReachedClients(clients) : undefined,
    }),
    ...remarksOf(rest, inputs),
    ...watchdogReportsOf(nodes, nowMs),
    measured: judged.length,
    ...countUnmeasuredLinks(whole),
    ended,
  };
  const state = stateOf(facts, present.size, nowMs);
  const level = levelOf(state, facts);
  return { state, level, isBad: level === "bad", ...facts };
}

type HealthFacts = Omit<ClusterHealth, "state" | "level" | "isBad">;

function stateOf(facts: HealthFacts, presentNodes: number, nowMs: number): ClusterHealth["state"] {
  const { silent, findings, missed, suspects, bad, refused, waiting, ended } = facts;
  const last = ended.find(isBadFault);
  return firstApplicableState({
    "consul-silent": silent.length > 0 || findings.some(({ hint }) => hint?.type === "all-overdue"),
    "hosts-down": missed.length > 0,
    "hosts-bad": suspects.length > 0 || findings.some(isAboutClock) || findings.some(hasUnreachableWorkloads),
    "links-bad": bad.length > 0,
    "hosts-refused": refused.length > 0,
    "nothing-measured": presentNodes < 2 || facts.areLinksDenied === true,
    measuring: waiting > 0,
    over: last !== undefined && last.isCutShort !== true && last.untilMs > nowMs - SHOW_ENDED_FAULT_FOR_MS,
  });
}

function hasUnreachableWorkloads({ kind, level }: Finding): boolean {
  return kind === "workload-ports" && level === "bad";
}

function levelOf(state: ClusterHealth["state"], facts: HealthFacts): ClusterHealth["level"] {
  const isBadState = CLUSTER_STATES.indexOf(state) < CLUSTER_STATES.indexOf("measuring");
  if (isBadState || facts.downWorkloads !== undefined) return "bad";
  if (facts.findings.length > 0 || (facts.noLeader ?? facts.evictions ?? facts.notices) !== undefined)
    return "degraded";
  return state === "good" || state === "over" ? "good" : "unknown";
}

function unresponsiveHostsOf({ missed, present }: Diagnosis, outageStartsMs: History["outageStartsMs"]) {
  const withStarts = missed.map((host) => {
    const silentSinceMs = outageStartsMs.get(host.node);
    return silentSinceMs === undefined ? host : { silentSinceMs, ...host };
  });
  return markCutOffHosts(withStarts, present.size);
}

/** While Consul is silent, old records do not show that a node has stopped publishing. */
function nodeFindingsOf(whole: Diagnosis, { nodes, nowMs }: ClusterHealthInputs, isConsulSilent: boolean): Finding[] {
  return [
    ...(isConsulSilent ? [] : notPublishingFindings(whole, nowMs)),
    ...nomadServerFindings(nodes, whole.present),
    ...nomadClientFindings(whole),
    ...tooBusyFindings(whole),
  ];
}

function isolatedNodeOf({ present, missed }: Diagnosis, own: Finding | undefined, isConsulSilent: boolean) {
  const isAlone =
    present.size === 1 && missed.length > 1 && (isConsulSilent || missed.some(({ isCutOff }) => isCutOff));
  const [isolated] = isAlone ? present.keys() : (own?.nodes ?? []);
  return isolated;
}

function unsilencedLinksOf({ judged, silencedLinks }: Diagnosis & Silenced): Diagnosis["judged"] {
  if (silencedLinks.length === 0) return judged;
  const silenced = new Set(silencedLinks.map(linkKeyOf));
  return judged.filter(({ a, b }) => !silenced.has(linkKeyOf({ from: a, to: b })));
}

/** Returns the fields that the outputs mention, and that affect neither the state nor the level. */
function remarksOf({ present, bad, judged, faults }: Diagnosis, { nodes, nowMs }: ClusterHealthInputs) {
  const views = [...present.values()];
  const slowPorts = views.flatMap(
    ({ name, state }) => state?.record.slowPorts?.map((port) => ({ node: name, ...port })) ?? [],
  );
  const ends = new Set(bad.flatMap(endsOf));
  const justStarted = views.filter((view) => ends.has(view.name) && hasJustStarted(view, nowMs));
  const sound = judged.filter((link) => !faults.has(link));
  const rises = findLatencyRises(sound, (node) => present.get(node)?.state?.record.zone);
  const isStarting = nodes.length === 0;
  const hasSidecar = nodes.some(({ trust }) => trust !== "no-sidecar" && trust !== "federated");
  return omitUndefined({
    slowPorts: slowPorts.length > 0 ? slowPorts : undefined,
    rises: rises.length > 0 ? rises : undefined,
    justStarted: justStarted.length > 0 ? justStarted.map(({ name }) => name) : undefined,
    stuckSender: views.find(({ state }) => state?.record.hasOverdueMessage)?.name,
    isStarting: isStarting || undefined,
    hasNoSidecar: (!isStarting && !hasSidecar) || undefined,
    isRaftWatched: views.some(({ state }) => state?.record.watchesRaft) || undefined,
  });
}

/** Puts `own` in place of the findings that it explains. */
function withOwnFinding(findings: readonly Finding[], own: Finding | undefined): Finding[] {
  const isExplained = ({ worst }: Finding): boolean =>
    own !== undefined && worst !== undefined && endsOf(worst).some((node) => own.nodes.includes(node));
  return [...(own === undefined ? [] : [own]), ...findings.filter((one) => !isExplained(one))].sort(compareFindings);
}

/** Returns a function that looks up a link's issue, also if it is silenced. */
export function linkIssueLookup({
  bad,
  degraded,
  silencedLinks = [],
}: Pick<ClusterHealth, "bad" | "degraded"> & Partial<Silenced>): (
  link: Pick<LinkView, "a" | "b">,
) => LinkIssue | undefined {
  const issues = new Map([...bad, ...degraded, ...silencedLinks].map((issue) => [linkKeyOf(issue), issue]));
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

/**
 * Counts the links that are not measured yet. In a fully meshed cluster every link counts, including those that new
 * nodes do not have yet. A larger cluster resamples a quarter of its links regularly, so there a node's new links count
 * only until most of its links are settled.
 */
function countUnmeasuredLinks({
  present,
  links,
  judged,
}: Diagnosis): Pick<ClusterHealth, "waiting" | "undecided" | "allLinks" | "readyInMs" | "unlinked"> {
  const settled = new Set(judged);
  // No link of a node is on its way while the node's records are expired.
  const hosts = [...present.values()].filter(({ trust }) => trust !== "expired").map(({ name }) => name);
  const isSmall = present.size <= LINKS_PER_NODE + 1;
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
  const isJoining = (name: string): boolean => unlinked.includes(name) || isFirstState(present.get(name));
  const expectedLinks = isSmall ? countMissingLinks(hosts, links, isJoining) : unlinked.length * LINKS_PER_NODE;
  const readyInMs = unsettled.reduce((longest, link) => Math.max(longest, msUntilEnoughProbes(link)), 0);
  // An estimated waiting time of a minute or more is dropped, because it comes from too few probes to show their rate.
  const isKnown = expectedLinks === 0 && readyInMs > 0 && readyInMs < 60_000;
  const waiting = unsettled.length + expectedLinks;
  const isMeshWithGaps = isSmall && [...present.values()].some(({ state }) => state === undefined);
  return {
    waiting,
    undecided: unsettled.filter(hasEnoughProbesToJudge).length,
    allLinks: isMeshWithGaps ? (present.size * (present.size - 1)) / 2 : settled.size + waiting,
    unlinked,
    ...(isKnown ? { readyInMs } : {}),
  };
}

/** A sidecar has found all its peers within this time of its first probe. */
const FINDING_PEERS_MS = 30_000;

/** Returns true if the node signed its state so soon after its sidecar's start that links can be missing in it. */
function isFirstState(view: NodeView | undefined): boolean {
  if (view?.state === undefined) return false;
  const { links = [], issuedAtMs } = view.state.record;
  return links.every(({ sent, startMs }) => sent === 0 || issuedAtMs - startMs < FINDING_PEERS_MS);
}

/** In a small cluster, a node that is joining will get a link to every other node. */
function countMissingLinks(hosts: readonly string[], links: readonly LinkView[], isJoining: (name: string) => boolean) {
  const isLinked = (pair: readonly string[]) =>
    links.some(({ a, b }) => pair.includes(a.name) && pair.includes(b.name));
  const pairs = hosts.flatMap((a, i) => hosts.slice(i + 1).map((b) => [a, b]));
  return pairs.filter((pair) => pair.some(isJoining) && !isLinked(pair)).length;
}
