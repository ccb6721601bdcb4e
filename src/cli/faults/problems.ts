/**
 * Puts all that is wrong with a cluster into one form, a list of problems, from which status-line.ts takes its
 * sentences. Nodes or links that have the same fault and the same cure are one problem.
 */
import { isOwnAgentFaulty, ownAgentText } from "../../beacon/diagnosis/causes/agent-causes.js";
import { type LostZone, lostZoneWords } from "../../beacon/diagnosis/causes/lost-zones.js";
import type { NodeCounters } from "../../beacon/diagnosis/causes/words.js";
import { type Finding, compareFindings } from "../../beacon/diagnosis/findings.js";
import { type FaultLevel, KINDS } from "../../beacon/diagnosis/kinds.js";
import {
  type NodeCondition,
  conditionOf,
  type Fault,
  type PresentFault,
} from "../../beacon/diagnosis/summary/faults.js";
import type { UnresponsiveHost } from "../../beacon/diagnosis/summary/members.js";
import { listText } from "../../base/text/figure-text.js";
import { failureToleranceText, lostQuorumWords, retireAdvice } from "../../beacon/diagnosis/summary/quorum.js";
import { portsWords } from "../../beacon/diagnosis/reach/words.js";
import { silenceText } from "../../beacon/diagnosis/silences/words.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import {
  aboutText,
  adviceText,
  causeWordsOf,
  findingText,
  linkIssueText,
  linkNameText,
  type AdviceOrder,
  subjectText,
} from "../../beacon/diagnosis/wording.js";
import { groupBy } from "../../base/group-by.js";
import { conditionWords } from "../../beacon/incidents/wording.js";
import { formatSinceUtc, formatUtcTime } from "../../base/text/time-text.js";
import type { DependencyOutage } from "../../beacon/trust/node-view.js";
import { formatDuration, pluralize } from "../terminal/format-values.js";
import { spreadText } from "./fault-starts.js";
import { consulAdvice } from "./outages.js";

export type Sentences = readonly (string | undefined)[];

export interface Problem {
  level: FaultLevel;
  /** The sentence that says what is wrong, such as `node-3 is slow.` */
  text: string;
  proof: Sentences;
  /** This shorter proof names its subject, so that it can stand beside that of another problem. */
  brief?: string | undefined;
  cure: (order: AdviceOrder) => string | undefined;
  /** The node that the problem is about, if it is only one. */
  node?: string | undefined;
  /** The sentence that names the affected workloads. */
  workloads?: string | undefined;
}

type Group<T> = readonly [T, ...T[]];

export const TRUST_LIST_ADVICE = "`hypercore trust list` shows why.";

/** Returns the problems, worst first. */
export function problemsOf(verdict: ClusterHealth, nowMs: number): Problem[] {
  const { silent, refused } = verdict;
  const isConsulSilent = silent[0] !== undefined && silent[0].source !== "this-host" && !isOwnAgentFaulty(silent[0]);
  const lostZones = isConsulSilent ? [] : (verdict.lostZones ?? []);
  const inLostZones = new Set<string | undefined>(lostZones.flatMap(({ nodes }) => nodes));
  const unsilenced = verdict.faults.filter(({ silence, node }) => silence === undefined && !inLostZones.has(node));
  const loud = unsilenced.filter(({ finding }) => causeWordsOf(finding) === undefined);
  // A node that flaps is down, silent and well by turns, and the line must not change with each turn.
  const steady = loud.filter(({ flapping }) => flapping === undefined);
  const unexplained = steady.flatMap(({ condition, lost }) => (condition && lost) ?? []);
  const found = [
    ...groupBy(loud, ({ node }) => node).flatMap(([{ flapping }]) => flapping ?? []),
    ...steady.flatMap(({ condition, finding }) => (condition === undefined ? finding : [])).sort(compareFindings),
  ];
  const problems = [
    ...silent.slice(0, 1).map((outage) => outageProblem(outage, isConsulSilent ? unexplained : [], verdict, nowMs)),
    ...lostZones.map((zone) => lostZoneProblem(zone, verdict, nowMs)),
    ...groupBy(isConsulSilent ? [] : unexplained, conditionOf).map((hosts) => lostHostsProblem(hosts, verdict, nowMs)),
    ...groupBy(unsilenced, sharedCauseOf).flatMap((group) => causeProblem(group, verdict, nowMs) ?? []),
    ...groupBy(found, cureOf).map((group) => findingsProblem(group, verdict, nowMs)),
    ...(refused.length === 0 ? [] : [refusedHostsProblem(verdict)]),
  ];
  return problems.sort((a, b) => Number(a.level !== "bad") - Number(b.level !== "bad"));
}

/** Clients whose ports are closed in the same way share a problem. Any other cause has its own. */
function sharedCauseOf(fault: PresentFault): unknown {
  const { hint, scope, level } = fault.finding;
  return hint?.type === "ports" ? [scope, level, hint.cause].join() : fault;
}

function causeProblem(group: Group<PresentFault>, verdict: ClusterHealth, nowMs: number): Problem | undefined {
  const [{ finding, lost }] = group;
  const node = group.length === 1 ? group[0].node : undefined;
  const hosts = hostsText(group.map((fault) => ({ node: fault.node ?? "" })));
  const words =
    group.length > 1 && finding.hint?.type === "ports"
      ? portsWords({ ...finding.hint, count: group.length }, hosts, group.length > 2 ? "these nodes" : hosts)
      : causeWordsOf(finding);
  if (words === undefined) return undefined;
  const { level, sinceMs } = finding;
  const since = sinceMs === undefined ? undefined : `${capitalize(formatSinceUtc(sinceMs, nowMs))}.`;
  const proof = [since, words.proof, lost && deadServersText([lost]), otherLinksText(verdict)];
  return {
    level,
    node,
    text: words.text,
    proof,
    cure: () => words.cure,
    workloads: lost && workloadsText([lost], "ran"),
  };
}

/** Findings with the same result differ only in their node or link. */
function cureOf(finding: Finding): unknown {
  const { scope, kind, level } = finding;
  if (isStallOfNode(finding)) return [kind, level].join();
  return scope === "boundary"
    ? finding
    : [scope, kind, level, adviceText({ ...finding, nodes: [], traces: [], counters: withCauses(finding) })].join();
}

/** A stall belongs to a node, whether one of its links shows it or all do. */
function isStallOfNode({ kind, scope }: Finding): boolean {
  return kind === "host-stalled" && (scope === "host" || scope === "link");
}

function withCauses({ counters = [] }: Finding): NodeCounters[] {
  return counters.filter(({ causes }) => causes.length > 0);
}

function findingsProblem(group: Group<Finding>, verdict: ClusterHealth, nowMs: number): Problem {
  const [first] = group;
  const { scope, kind, level, worst } = first;
  const places = [...new Set(group.map(subjectText))];
  const suspects = new Map(verdict.suspects.map((host) => [host.node, host]));
  const hosts = places.map((node) => suspects.get(node) ?? { node });
  const areSeveralStalled = isStallOfNode(first) && places.length > 1;
  const subject =
    scope === "link" && !areSeveralStalled && places.length > 2 ? `${group.length} links` : hostsText(hosts);
  const named = places.length > 2 ? `these ${scope}s` : subject;
  // The advice on a link says "them", which is unclear beside another finding.
  const isNamed = scope === "host" || verdict.findings.length > 1;
  const { sinceMs = worst?.sinceMs } = first;
  const since = sinceMs === undefined ? "" : ` since ${aboutText(first)}${formatUtcTime(sinceMs, nowMs)} UTC`;
  const areSeveralBusy = kind === "too-busy" && places.length > 1;
  const size = areSeveralBusy ? "their sidecars stall" : linkIssueText(worst ?? { kind, lossRatio: 1 });
  const figures = `${size}${since}.`;
  const spread = group.length === 1 ? spreadText(first, verdict, nowMs) : undefined;
  const link = worst && linkNameText(worst);
  const isFailed =
    scope === "host" &&
    verdict.missed.some(({ node, what }) => node === first.nodes[0] && /^(node|agent)-down$/.test(what));
  const failed = `That is why Consul reports ${group.length === 1 ? "it" : "them"} as failed.`;
  const sharedAdvice = areSeveralStalled ? stallsAdvice(hosts) : startAdvice(group, verdict);
  let proof: Sentences;
  if (link === undefined) proof = [capitalize(figures), otherLinksText(verdict)];
  else if (isFailed) proof = [failed, `Worst now: ${link}, ${figures}`, otherLinksText(verdict)];
  else if (scope === "link" && group.length === 1) proof = [capitalize(figures), otherLinksText(verdict, 1)];
  else if (spread !== undefined) proof = [faultyLinksText(group, verdict), `Worst now: ${link}, ${size}.`, spread];
  else proof = [faultyLinksText(group, verdict), `Worst now: ${link}, ${figures}`];
  const { occurrences = 1 } = verdict.faults.find(({ finding }) => finding === first) ?? {};
  if (group.length === 1 && occurrences > 1 && kind !== "flapping")
    proof = [...proof, `The fault has returned, and has now occurred ${occurrences} times.`];
  return {
    level,
    text: places.length === 1 ? findingText(first) : `${subject} ${KINDS[kind].words.several}.`,
    proof,
    brief: `${link ?? subject}: ${figures}`,
    node: scope === "host" && places.length === 1 ? subject : undefined,
    cure: (order) => sharedAdvice ?? adviceText(first, { subject: isNamed ? named : undefined, order }),
    workloads: workloadsText(hosts, "run"),
  };
}

function stallsAdvice(hosts: readonly { node: string }[]): string {
  const names = hosts.length > 2 ? "these nodes" : hostsText(hosts);
  return `A stall is not a network problem: check the CPU load and CPU quotas of ${names}, and whether they are swapping or were paused.`;
}

/** Returns the advice for outages of a node that has just returned, which its peers' next records will end. */
function startAdvice(group: Group<Finding>, { justStarted = [] }: ClusterHealth): string | undefined {
  const node = justStarted.find((name) =>
    group.every(({ kind, hint, nodes }) => kind === "no-answer" && hint === undefined && nodes.includes(name)),
  );
  return node && `The sidecar on ${node} has just started. Check again in 30 seconds.`;
}

/** Returns a sentence such as `4 of 10 links are bad, all with node-3 at one end.` */
function faultyLinksText(group: Group<Finding>, verdict: ClusterHealth): string | undefined {
  const [{ scope, level, nodes }] = group;
  const faulty = verdict[level];
  if (faulty.length === 0) return undefined;
  const ends =
    scope === "host"
      ? group.flatMap((finding) => finding.nodes)
      : nodes.filter((node) => scope === "link" && group.every((finding) => finding.nodes.includes(node)));
  const own = faulty.filter(({ from, to }) => ends.includes(from.name) || ends.includes(to.name)).length;
  const where = `with ${ends.length > 2 ? "one of these nodes" : ends.join(" or ")} at one end`;
  const count = `${faulty.length} of ${pluralize(verdict.allLinks, "link")} ${faulty.length === 1 ? "is" : "are"} ${level}`;
  if (own === 0) return `${count}.`;
  if (faulty.length === 1) return `${count}, ${where}.`;
  return `${count}, ${own === faulty.length ? "all" : own} ${where}.`;
}

/** Says what is known about the links that are not faulty, unless more than the `named` ones are faulty. */
function otherLinksText(verdict: ClusterHealth, named = 0): string | undefined {
  const { measured, allLinks, undecided, bad, degraded, missed, refused, findings, silencedLinks } = verdict;
  const good = measured - named - silencedLinks.length;
  if (bad.length + degraded.length > named) return undefined;
  if (undecided > 0) return `${undecided} of ${allLinks} links ${undecided === 1 ? "shows" : "show"} signs of a fault.`;
  if (good <= 0 || findings.some(({ kind, hint }) => (kind === "too-busy" && !hint) || hint?.type === "all-overdue"))
    return undefined;
  if (silencedLinks.length > 0) return `${good} of ${allLinks} links ${good === 1 ? "is" : "are"} good.`;
  if (measured < allLinks) return `${good} of ${allLinks} links ${good === 1 ? "is" : "are"} confirmed as good.`;
  const isAll = named + missed.length + refused.length === 0;
  if (good === 1) return `The ${isAll ? "only" : "other"} link is good.`;
  return `${isAll ? "All" : "The other"} ${good} links are good${named > 0 ? ", including both nodes' other links" : ""}.`;
}

export function lostHostsWords(condition: NodeCondition, hosts: readonly { node: string }[]) {
  const names = hostsText(hosts);
  return {
    // Unlike an incident, which every node shows, this text is one node's view.
    text: `${conditionWords(condition, names, hosts.length).now}${condition === "cut-off" ? " from here" : ""}.`,
    advice: conditionWords(condition, hosts.length > 2 ? `the ${names}` : names, hosts.length).cure,
  };
}

/** Returns a sentence such as `node-2 is down.` or `node-3 loses packets (silenced until 17:30 UTC: cable ordered).` */
export function presentFaultText({ finding, condition, silence }: Fault): string {
  const [node = ""] = finding.nodes;
  const text =
    condition === undefined || causeWordsOf(finding) !== undefined
      ? findingText(finding)
      : lostHostsWords(condition, [{ node }]).text;
  return silence === undefined ? text : `${text.slice(0, -1)} (${silenceText(silence)}).`;
}

function partitionText(hosts: readonly UnresponsiveHost[], nowMs: number): string {
  const atMs = Math.min(...hosts.map(({ silentSinceMs, sinceMs }) => sinceMs ?? silentSinceMs ?? Infinity));
  const when = atMs === Infinity ? "are all unreachable" : `disappeared together at ${formatUtcTime(atMs, nowMs)} UTC`;
  return `The nodes ${when}, which suggests a network partition.`;
}

function notReturnedText(hosts: readonly UnresponsiveHost[], nowMs: number): string {
  const atMs = Math.min(...hosts.map(({ sinceMs = nowMs }) => sinceMs));
  return `${hosts.length === 1 ? "It has" : "They have"} not returned since the cluster's outage at ${formatUtcTime(atMs, nowMs)} UTC.`;
}

/** Says which of the nodes are Consul servers, and how many more can fail. */
export function deadServersText(
  hosts: readonly Pick<UnresponsiveHost, "node" | "failureTolerance">[],
): string | undefined {
  const servers = hosts.filter(({ failureTolerance }) => failureTolerance !== undefined);
  const tolerance = servers[0]?.failureTolerance;
  const names = servers.map(({ node }) => node);
  return tolerance === undefined ? undefined : failureToleranceText(names, tolerance);
}

function lostZoneProblem(zone: LostZone, verdict: ClusterHealth, nowMs: number): Problem {
  const { text, proof, cure } = lostZoneWords(zone);
  const hosts = verdict.missed.filter(({ node }) => zone.nodes.includes(node));
  const servers = deadServersText(hosts);
  return {
    level: "bad",
    text,
    proof: [proof, hosts.length > 0 ? witnessesText(hosts, nowMs) : undefined, servers, otherLinksText(verdict)],
    brief: servers ?? lostSinceText(hosts, nowMs),
    cure: ownNetworkOr(cure, verdict),
    workloads: workloadsText(hosts, "ran"),
  };
}

function lostHostsProblem(hosts: Group<UnresponsiveHost>, verdict: ClusterHealth, nowMs: number): Problem {
  const condition = conditionOf(hosts[0]);
  const { text, advice } = lostHostsWords(condition, hosts);
  const evidenceText = hosts.every(({ hasNotReturned }) => hasNotReturned)
    ? notReturnedText
    : hosts[0].isCutOff
      ? partitionText
      : witnessesText;
  const servers = deadServersText(hosts);
  return {
    level: "bad",
    text,
    proof: [evidenceText(hosts, nowMs), servers, otherLinksText(verdict)],
    brief: servers ?? lostSinceText(hosts, nowMs),
    cure: ownNetworkOr(
      condition === "down" ? `${advice} ${retireAdvice(hosts.map(({ node }) => node))}` : advice,
      verdict,
    ),
    workloads: workloadsText(hosts, "ran"),
  };
}

function ownNetworkOr(advice: string | undefined, { isolated, reached }: ClusterHealth): Problem["cure"] {
  if (isolated === undefined) return () => advice;
  return reached > 1
    ? () => `Check ${isolated}'s own network first: all its links are bad, and it cannot read the other nodes' results.`
    : (order) => `No other node answers: check ${isolated}'s own network ${order}.`;
}

/** Returns a sentence such as `Consul and 3 of 3 hosts say so, since 03:04:20 UTC.` */
function witnessesText(hosts: readonly UnresponsiveHost[], nowMs: number): string | undefined {
  const observers = Math.min(...hosts.map((host) => host.observers));
  const witnesses = Math.min(...hosts.map((host) => host.witnesses));
  const who = [
    ...(hosts.every(({ what }) => what !== "no-answer") ? ["Consul"] : []),
    ...(witnesses > 0 ? [`${witnesses} of ${pluralize(observers, "node")}`] : []),
  ];
  const since = hosts.flatMap(({ sinceMs }) => sinceMs ?? []).sort((a, b) => a - b);
  const times = [...new Set(since.map((ms) => formatUtcTime(ms, nowMs)))];
  const parts = [
    who.length > 0 && `${who.join(" and ")} ${who.length === 1 && witnesses <= 1 ? "says" : "say"} so`,
    times.length > 0 && (times.length > 2 ? `the first since ${times[0]} UTC` : `since ${times.join(" and ")} UTC`),
  ].filter(Boolean);
  return parts.length === 0 ? undefined : capitalize(`${parts.join(", ")}.`);
}

function lostSinceText(hosts: readonly UnresponsiveHost[], nowMs: number): string | undefined {
  const known = hosts.flatMap(({ node, silentSinceMs, sinceMs = silentSinceMs }) =>
    sinceMs === undefined ? [] : [`${node} ${formatSinceUtc(sinceMs, nowMs)}`],
  );
  if (known.length === 0) return undefined;
  return `${known.slice(0, 3).join(", ")}${known.length > 3 ? `, and ${known.length - 3} more` : ""}.`;
}

const OUTAGE_WORDS = {
  "no-leader": { now: "has no leader", since: "has had no leader" },
  "no-answer": { now: "does not answer", since: "has not answered" },
  "no-writes": { now: "is not accepting writes", since: "has not accepted any writes" },
  refused: { now: "refuses this sidecar's requests", since: "has refused this sidecar's requests" },
};
const NUMBER_WORDS = ["Two", "Three", "Four", "Five", "Six"];

/** Returns a sentence such as `Consul has no leader.` */
export function outageText({ source, reason, detail = "", downServers, leader }: DependencyOutage): string {
  if (downServers !== undefined) return `Consul has no leader: ${lostQuorumWords(downServers).clause}.`;
  if (leader !== undefined) return `Consul ${OUTAGE_WORDS[reason].now}. Its leader is ${leader}.`;
  return source === "this-host" ? detail : (ownAgentText({ detail }) ?? `Consul ${OUTAGE_WORDS[reason].now}.`);
}

/** The `lost` hosts belong to this problem, because they may be the reason why Consul is silent. */
function outageProblem(
  outage: DependencyOutage,
  lost: readonly UnresponsiveHost[],
  verdict: ClusterHealth,
  nowMs: number,
): Problem {
  const [level, text] = ["bad" as const, outageText(outage)];
  if (outage.source === "this-host") {
    // The sidecar sends one text, which has the cure after a colon.
    const [what, ...cure] = text.split(": ");
    const proof = [otherLinksText(verdict)];
    return { level, text: cure.length === 0 ? text : `${what}.`, proof, cure: () => capitalize(cure.join(": ")) };
  }
  const since = formatSinceUtc(outage.sinceMs, nowMs);
  const consul = `Consul ${OUTAGE_WORDS[outage.reason].since} ${since}`;
  const [first, ...others] = lost;
  const { downServers } = outage;
  // Servers that were dead before the quorum was lost are not the news.
  const areAllKnownDead = lost.every(
    ({ failureTolerance, observers }) => failureTolerance !== undefined && observers === 0,
  );
  if (first === undefined || areAllKnownDead) {
    const oldest = formatDuration(Math.max(...verdict.silent.map(({ forMs }) => forMs)));
    const age = verdict.reached > 0 ? `Other nodes' values are up to ${oldest} old.` : undefined;
    // A server that autopilot has removed has no vote, so its return would not end the outage.
    const removed = lost.map(({ node }) => node).filter((node) => !downServers?.includes(node));
    const before = removed.length > 0 ? `${listText(removed)} had already failed earlier.` : undefined;
    const proof = [`${capitalize(since)}.`, before, reachedText(verdict), age, otherLinksText(verdict)];
    return {
      level,
      text,
      proof,
      brief: ownAgentText(outage) ? undefined : `${consul}.`,
      cure: ownNetworkOr(consulAdvice(outage), verdict),
    };
  }
  const isOne = others.length === 0;
  const isPartition = lost.every(({ isCutOff }) => isCutOff);
  const advice = isPartition
    ? lostHostsWords(conditionOf(first), lost).advice
    : `Check ${isOne ? first.node : "these nodes"} first, then Consul's servers.`;
  return {
    level,
    text: `${isOne ? first.node : `${NUMBER_WORDS[lost.length - 2] ?? lost.length} nodes`} and Consul do not answer.`,
    proof: [
      (isPartition ? partitionText : lostSinceText)(lost, nowMs),
      downServers === undefined
        ? `${consul}, so it cannot confirm that ${isOne ? "the node is" : "the nodes are"} down.`
        : `${consul}: ${lostQuorumWords(downServers).clause}.`,
      reachedText(verdict),
      otherLinksText(verdict),
    ],
    brief: lostSinceText(lost, nowMs),
    cure: ownNetworkOr(advice, verdict),
    workloads: workloadsText(lost, "ran"),
  };
}

/** Says how many other nodes this sidecar's probes reach, which is all that is known during a Consul outage. */
function reachedText({ reached, hosts, missed }: ClusterHealth): string | undefined {
  const others = reached - 1;
  if (others <= 0) return undefined;
  const all = others === 1 ? "the other node" : others === 2 ? "both other nodes" : `all ${others} other nodes`;
  return `This sidecar still reaches ${others === hosts - 1 - missed.length ? all : pluralize(others, "other node")}.`;
}

function refusedHostsProblem(verdict: ClusterHealth): Problem {
  const { refused } = verdict;
  const [is, their] = refused.length === 1 ? ["is", "Its"] : ["are", "Their"];
  const reasons = [...new Set(refused.map(({ trust }) => trust))].join(", ");
  return {
    level: "bad",
    text: `${hostsText(refused)} ${is} not trusted.`,
    proof: [`${their} signed results in Consul are rejected: ${reasons}.`, otherLinksText(verdict)],
    cure: () => TRUST_LIST_ADVICE,
  };
}

/** Names up to two nodes. More are given as a count, with their zone if they share one. */
export function hostsText(hosts: readonly { node: string; zone?: string }[]): string {
  if (hosts.length <= 2) return hosts.map(({ node }) => node).join(" and ");
  const [zone, ...others] = new Set(hosts.map((host) => host.zone));
  return `${hosts.length} nodes${zone === undefined || others.length > 0 ? "" : ` in ${zone}`}`;
}

function workloadsText(
  hosts: readonly { node: string; workloads?: readonly string[] }[],
  verb: "run" | "ran",
): string | undefined {
  const names = hosts.flatMap(({ workloads = [] }) => workloads);
  if (names.length === 0) return undefined;
  const what = `${pluralize(names.length, "workload")} ${verb === "run" && names.length === 1 ? "runs" : verb} there`;
  const distinct = countedNames(names);
  return distinct.length > 3 ? `${what}.` : `${what}: ${distinct.join(", ")}.`;
}

/** Lists each name once, with its count if it repeats: `web (2)`, `cron`. */
export function countedNames(names: readonly string[]): string[] {
  return groupBy(names, (name) => name).map(
    ([name, ...more]) => `${name}${more.length > 0 ? ` (${more.length + 1})` : ""}`,
  );
}

export function capitalize(text: string): string {
  return text.slice(0, 1).toUpperCase() + text.slice(1);
}
