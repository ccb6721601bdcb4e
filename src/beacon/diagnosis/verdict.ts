/**
 * Whether it is the network: which hosts and links are bad, how, and since when. The page, its title, `top`, the first
 * line of the listings and the alerts all say what stands here. Pure.
 * findings.ts makes the diagnosis, and this adds what Consul and the operator know of the hosts.
 */
import { workloadName } from "../records/workload-name.js";
import { isTrusted, type NodeFault, type NodeView, type DependencyOutage } from "../trust/node-view.js";
import type { TrustState } from "../trust/registry.js";
import { isSettled, joinedLinks, settlesInMs } from "../quality/judged.js";
import type { LinkView } from "../quality/links.js";
import { compareFindings, type Finding, findingsOf, isDecided, isFailedInConsul } from "./findings.js";
import type { FindingKind, Level } from "./kinds.js";
import { type PastFault, pastFaults, silenceOf } from "./past.js";
import { type Ends, endsOf } from "./places.js";
import { signedFaultsOf } from "./signed-faults.js";
import { type Tested, testedOf } from "./tested.js";
import { compareTrouble, pairOf, type LinkIssue, troubleOf } from "./link-issue.js";

export type { PastFault };

/** The first that applies leads; what follows it stands in the proof. */
export const VERDICTS = [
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

/** Hosts that are counted and colour nothing. */
export const ASIDE = ["left", "maintenance", "no-sidecar", "other-cluster", "not-trusted"] as const;

export interface Verdict {
  state: (typeof VERDICTS)[number];
  /** Somebody should look. */
  isBad: boolean;
  /** `degraded` is not bad, and not good either. `unknown`: too little is measured. */
  level: Level | "good" | "unknown";
  /** What is wrong with the network, the worst first. */
  findings: readonly Finding[];
  /** Trusted hosts with a sidecar, also those that do not answer. */
  hosts: number;
  /** Of them, those that Consul or the reader's own probes know to be up. */
  reached: number;
  silent: readonly DependencyOutage[];
  /** Hosts that had a sidecar and do not answer. */
  missed: readonly MissedHost[];
  /** The hosts that a bad finding names, and that are not missed. The worst first. */
  suspects: readonly SuspectHost[];
  /** All bad links, the worst first. Those of missed hosts are not among them. */
  bad: readonly LinkIssue[];
  /** The same for the degraded links. */
  degraded: readonly LinkIssue[];
  /** What the measured links were tested for. Absent if there is none. */
  tested?: Tested;
  /** Hosts whose key or record contradicts what is known of them. */
  refused: readonly { node: string; trust: TrustState }[];
  /** Links that are judged, and those that need more probes, are undecided, or are still to come. */
  measured: number;
  waiting: number;
  /** How long the waiting links still need, if all of them are probed already. */
  readyInMs?: number;
  /** Hosts that have no link yet. */
  unlinked: readonly string[];
  /** The bad faults of the last day that are over, the newest first. There are at most 100. */
  past: readonly PastFault[];
  /** The same for degraded faults and single interruptions, which colour nothing once they are over. */
  pastDegraded: readonly PastFault[];
  /** What an operator knows already: it colours nothing until that time. */
  known: readonly KnownTrouble[];
  aside: Readonly<Record<(typeof ASIDE)[number], number>>;
}

/** By its last signed record. */
interface HostRecord {
  zone?: string;
  /** What people call them. */
  workloads: readonly string[];
}

export interface MissedHost extends HostRecord {
  node: string;
  what: NodeFault["what"];
  /** By Consul. Otherwise it only does not answer. */
  isDown: boolean;
  sinceMs?: number;
  /** When its peers got their last replies, by what they signed. `sinceMs` is when this reader noticed it. */
  silentSinceMs?: number;
  /** How many of the hosts that probe it get no answer. */
  witnesses: number;
  observers: number;
  /** The fault of its network for which Consul calls it failed, while the host runs. */
  cause?: Finding;
}

export interface SuspectHost extends HostRecord, Omit<Finding, "scope" | "level" | "nodes"> {
  node: string;
  worst: LinkIssue;
}

export interface KnownTrouble {
  node: string;
  untilMs: number;
  what: FindingKind | "down";
}

export interface VerdictInputs {
  nodes: readonly NodeView[];
  silent: readonly DependencyOutage[];
  nowMs: number;
  /** If the caller has them. */
  links?: readonly LinkView[];
  /** A fault that ended later counts as if it lasted. Default: none does. */
  badAfterMs?: number;
}

/** All others are trusted, or are on their way there: new, or back after a while. */
const CONTRADICTED: ReadonlySet<TrustState> = new Set(["pin-conflict", "id-collision", "equivocation"]);
/** So long a host is named that is good again. */
const OVER_MS = 300_000;
/** Consul's check of a sidecar that stopped is critical within this time. If it still passes, the sidecar runs. */
const HAS_RUN_MS = 20_000;
/** Each host has a link with so many others, or with all if there are fewer. */
export const USUAL_LINKS = 8;

export function verdictOf({
  nodes,
  silent,
  nowMs,
  links = joinedLinks(nodes, nowMs),
  badAfterMs,
}: VerdictInputs): Verdict {
  const outages = silent.filter((one) => one.source === "this-host" || hidesNodes(one, silent));
  const byName = new Map(nodes.map((view) => [view.name, view]));
  const aside = { left: 0, maintenance: 0, "no-sidecar": 0, "other-cluster": 0, "not-trusted": 0 };
  const known = new Map<string, KnownTrouble>();
  const missed: MissedHost[] = [];
  const refused: Verdict["refused"][number][] = [];
  /** Their links count. */
  const present = new Map<string, NodeView>();
  for (const view of nodes) {
    const { name, trust } = view;
    const reason = asideOf(view);
    const untilMs = knownUntilMs(view, nowMs);
    if (reason !== undefined) aside[reason] += 1;
    else if (!isMissed(view)) {
      if (CONTRADICTED.has(trust)) refused.push({ node: name, trust });
      else present.set(name, view);
    } else if (untilMs === undefined) missed.push(missedHost(view, nodes));
    else known.set(name, { node: name, untilMs, what: "down" });
  }
  // Consul can call a host failed because of its network, so the links of such a host are diagnosed too.
  const failed = new Set(missed.filter(({ node }) => isFailedInConsul(byName.get(node))).map(({ node }) => node));
  const isCounted = (name: string): boolean => present.has(name) || failed.has(name);
  const isOwn = ([a, b]: Ends): boolean => present.has(a) && present.has(b);
  const counted = links.filter(({ a, b }) => isCounted(a.name) && isCounted(b.name));
  const hasRunSince = (node: string, sinceMs: number): boolean => hasRun(present.get(node), sinceMs, nowMs);
  const signed = counted
    .filter(isSettled)
    .flatMap((link) => withPresent(troubleOf(link, { usualUs: link.estimateUs, badAfterMs, hasRunSince }), link))
    .sort(compareTrouble);
  const troubles = signed.filter((trouble) => {
    const ends = endsOf(trouble).flatMap((node) => {
      const untilMs = knownUntilMs(byName.get(node), nowMs);
      return untilMs === undefined ? [] : [{ node, untilMs, what: trouble.kind }];
    });
    for (const end of ends) if (!known.has(end.node)) known.set(end.node, end);
    return ends.length === 0;
  });
  const own = counted.filter(({ a, b }) => isOwn([a.name, b.name]));
  const ownTroubles = troubles.filter((trouble) => isOwn(endsOf(trouble)));
  const troubled = new Set(signed.map(pairOf));
  const judged = own.filter((link) => isDecided(link) || troubled.has(pairOf({ from: link.a, to: link.b })));
  const ofPresent = findingsOf({ links: own, troubles: ownTroubles, nodes: byName });
  const withFailed = failed.size === 0 ? [] : findingsOf({ links: counted, troubles, nodes: byName });
  for (const host of missed) explain(host, withFailed, troubles);
  const findings = [...missed.flatMap(findingOfMissed), ...ofPresent].sort(compareFindings);
  const bad = ownTroubles.filter(({ level }) => level === "bad");
  const suspects = ofPresent.flatMap(({ scope, level, nodes: [node = ""], worst, ...finding }) =>
    scope === "host" && level === "bad" && worst ? [{ node, worst, ...finding, ...recordOf(byName.get(node)) }] : [],
  );
  const waiting = waitingLinks([...present.keys()], own, new Set(judged));
  const isDown = (node: string): boolean =>
    known.get(node)?.what === "down" ||
    missed.some((host) => host.node === node && host.cause === undefined && host.what !== "agent-down");
  const ofLastDay = signedFaultsOf(nodes, isDown, nowMs);
  for (const host of missed) Object.assign(host, silenceOf(host.node, ofLastDay));
  const ended = pastFaults(ofLastDay, nowMs);
  const past = ended.filter(({ level }) => level === "bad");
  const tested = testedOf(judged.filter(({ a, b }) => !known.has(a.name) && !known.has(b.name)));
  const state = stateOf({
    "consul-silent": outages.length > 0,
    "hosts-down": missed.length > 0,
    "hosts-bad": suspects.length > 0,
    "links-bad": bad.length > 0,
    "hosts-refused": refused.length > 0,
    "nothing-measured": present.size < 2,
    measuring: waiting.waiting > 0,
    over: past[0] !== undefined && past[0].isCutShort !== true && past[0].untilMs > nowMs - OVER_MS,
  });
  const isBad = VERDICTS.indexOf(state) < VERDICTS.indexOf("measuring");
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
    degraded: ownTroubles.filter(({ level }) => level === "degraded"),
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

/** A signed fault keeps its worst value. While it lasts, the sentence has the same figure as the tables. */
function withPresent(trouble: LinkIssue | undefined, { rtt, lossRatio = 1 }: LinkView): LinkIssue[] {
  if (trouble === undefined) return [];
  if (trouble.untilMs !== undefined || lossRatio === 1) return [trouble];
  if (trouble.kind === "slow" && rtt !== undefined && rtt.p50Us > (trouble.usualUs ?? 0))
    return [{ ...trouble, rttUs: rtt.p50Us }];
  return [trouble.kind === "loss" && lossRatio > 0 ? { ...trouble, lossRatio } : trouble];
}

/** What is wrong with a link by the verdict, of either level. */
export function troubledLinks({
  bad,
  degraded,
}: Pick<Verdict, "bad" | "degraded">): (link: Pick<LinkView, "a" | "b">) => LinkIssue | undefined {
  const troubles = new Map([...bad, ...degraded].map((trouble) => [pairOf(trouble), trouble]));
  return ({ a, b }) => troubles.get(pairOf({ from: a, to: b }));
}

/** An agent that only refuses to say its own name still forwards what Consul's servers know. */
export function hidesNodes({ source, reason }: DependencyOutage, all: readonly DependencyOutage[]): boolean {
  const ofConsul = all.filter((one) => one.source !== "this-host");
  return source !== "this-host" && (source !== "consul-agent" || reason === "no-answer" || ofConsul.length > 1);
}

function stateOf(applies: Partial<Record<Verdict["state"], boolean>>): Verdict["state"] {
  // Without a second host there is nothing to wait for.
  const order = VERDICTS.filter((state) => state !== "measuring" || applies["nothing-measured"] !== true);
  return order.find((state) => applies[state]) ?? "good";
}

function asideOf({ trust, fault, beacon }: NodeView): (typeof ASIDE)[number] | undefined {
  if (trust === "federated") return "other-cluster";
  // Consul removes a dead server from its catalog.
  if (trust === "no-sidecar" && fault?.what !== "node-down" && fault?.what !== "agent-down")
    return fault?.what === "removed" ? "left" : "no-sidecar";
  if (fault?.isMaintenance === true) return "maintenance";
  // An operator decides who is listed, and in open mode nobody is trusted. A record that is not checked yet is not
  // shown.
  return trust === "unlisted" || (trust === "unverified" && beacon !== undefined) ? "not-trusted" : undefined;
}

/**
 * Its sidecar ran within the last day, or Consul would not have it any more. If only this reader's probes miss it, its
 * links say so.
 */
function isMissed({ alive, fault }: NodeView): boolean {
  if (alive === false) return true;
  return fault?.what === "agent-down" || fault?.what === "sidecar-down" || (fault?.what === "no-answer" && !alive);
}

function missedHost(view: NodeView, nodes: readonly NodeView[]): MissedHost {
  const { name, alive, fault } = view;
  const halves = nodes.flatMap((other) =>
    other === view || isMissed(other) || !isTrusted(other.trust)
      ? []
      : (other.state?.record.links ?? []).filter(({ peer, sent }) => peer === name && sent > 0),
  );
  const silent = halves.filter(({ faults, received }) =>
    faults === undefined ? received === 0 : faults.some(({ what, untilMs }) => what === "no-answer" && !untilMs),
  );
  return {
    node: name,
    what: fault?.what ?? (alive === false ? "node-down" : "no-answer"),
    isDown: alive === false,
    witnesses: silent.length,
    observers: halves.length,
    ...recordOf(view),
    ...(fault?.sinceMs === undefined ? {} : { sinceMs: fault.sinceMs }),
  };
}

/**
 * Whether the sidecar has run for a while since that time, so that it would have answered probes. After a start or a
 * stall, its peers' records still tell of the silence for some seconds.
 */
function hasRun(view: NodeView | undefined, sinceMs: number, nowMs: number): boolean {
  if (view?.state === undefined) return false;
  const { issuedAtMs, stalledAtMs = 0, links = [] } = view.state.record;
  const startedMs = Math.min(issuedAtMs, ...links.map(({ watchedSinceMs = Infinity }) => watchedSinceMs));
  const hasSignedSince = issuedAtMs - sinceMs > HAS_RUN_MS / 2;
  return nowMs - Math.max(startedMs, stalledAtMs, hasSignedSince ? 0 : sinceMs) > HAS_RUN_MS;
}

/** Consul's gossip fails at a host whose network is bad or whose gossip port is blocked, although its agent runs. */
function explain(host: MissedHost, findings: readonly Finding[], troubles: readonly LinkIssue[]): void {
  const cause = findings.find(({ scope, nodes }) => scope === "host" && nodes[0] === host.node);
  if (cause === undefined || cause.kind === "no-answer" || cause.kind === "disputed") return;
  // Only some faults show that the host runs. The others may be from before it died.
  const isSilent = troubles.some((trouble) => trouble.kind === "no-answer" && endsOf(trouble).includes(host.node));
  const needsReplies = cause.kind === "consul-port" || cause.kind === "some-paths";
  if (host.what === "agent-down" || (needsReplies && !isSilent)) host.cause = cause;
}

/** An agent that is really down is no fault of the network. */
function findingOfMissed({ node, what, sinceMs, witnesses, cause }: MissedHost): Finding[] {
  if (cause !== undefined) return [cause];
  if (what === "agent-down") return [];
  const since = sinceMs === undefined ? {} : { sinceMs };
  return [{ kind: "no-answer", scope: "host", level: "bad", nodes: [node], links: witnesses, ...since }];
}

function knownUntilMs(view: NodeView | undefined, nowMs: number): number | undefined {
  return (view?.knownUntilMs ?? 0) > nowMs ? view?.knownUntilMs : undefined;
}

function recordOf(view: NodeView | undefined): HostRecord {
  const { zone, workloads = [] } = view?.state?.record ?? {};
  return {
    ...(zone === undefined ? {} : { zone }),
    workloads: workloads.filter(({ status }) => status === "running" || status === "pending").map(workloadName),
  };
}

/**
 * In a cluster in which each host has a link with each other, all of them count, also those to hosts that have none
 * yet. In larger ones a quarter of the links is drawn anew now and then: a host is known if it has more settled links
 * than others.
 */
function waitingLinks(
  hosts: readonly string[],
  links: readonly LinkView[],
  settled: ReadonlySet<LinkView>,
): Pick<Verdict, "waiting" | "readyInMs" | "unlinked"> {
  const isSmall = hosts.length <= USUAL_LINKS + 1;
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
  const unsettled = links.filter((link) => !settled.has(link) && (isSettled(link) || isNew(link.a) || isNew(link.b)));
  const unlinked = hosts.filter((name) => counts.get(name)?.settled === 0 && counts.get(name)?.new === 0);
  const bare = unlinked.length;
  // Each of them with all others, each pair once.
  const toCome = isSmall ? bare * (hosts.length - bare) + (bare * (bare - 1)) / 2 : bare * USUAL_LINKS;
  const readyInMs = unsettled.reduce((longest, link) => Math.max(longest, settlesInMs(link)), 0);
  // One or two probes do not show their pace.
  const isKnown = toCome === 0 && readyInMs > 0 && readyInMs < 60_000;
  return { waiting: unsettled.length + toCome, unlinked, ...(isKnown ? { readyInMs } : {}) };
}
