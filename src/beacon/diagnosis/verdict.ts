/**
 * Whether it is the network: which hosts and links are bad, how, and since when. The page, its title, `top`, the first
 * line of the listings and the alerts all say what stands here. Pure.
 *
 * A host is the suspect of bad links that have it at one end, if that explains most of what is bad. Hosts are taken one
 * by one, the one with the most first. If the links between all others are as bad, it is no host but the network
 * between them. What was bad earlier is grouped by the same rule: faults that overlap, or follow each other closely,
 * are one.
 */
import type { LinkFault } from "../records/record.js";
import { workloadName } from "../records/workload-name.js";
import { isTrusted, type NodeFault, type NodeView, type SilentSource } from "../trust/node-view.js";
import type { TrustState } from "../trust/registry.js";
import { isSettled, joinedLinks, settlesInMs } from "../quality/judged.js";
import type { LinkNode, LinkView } from "../quality/links.js";
import { compareTrouble, type Trouble, troubleOf } from "./trouble.js";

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
  /** Trusted hosts with a sidecar, also those that do not answer. */
  hosts: number;
  /** Of them, those that Consul or the reader's own probes know to be up. */
  reached: number;
  silent: readonly SilentSource[];
  /** Hosts that had a sidecar and do not answer. */
  missed: readonly MissedHost[];
  /** The worst first. */
  suspects: readonly SuspectHost[];
  /** All bad links, the worst first. Those of missed hosts are not among them. */
  bad: readonly Trouble[];
  /** Hosts whose key or record contradicts what is known of them. */
  refused: readonly { node: string; trust: TrustState }[];
  /** Links with enough probes, and those that still need some or are still to come. */
  measured: number;
  waiting: number;
  /** How long the waiting links still need, if all of them are probed already. */
  readyInMs?: number;
  /** Hosts that have no link yet. */
  unlinked: readonly string[];
  /** What is over, the newest first: of the last day, and at most 100. */
  past: readonly PastFault[];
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
  /** How many of the hosts that probe it get no answer. */
  witnesses: number;
  observers: number;
}

export interface SuspectHost extends HostRecord {
  node: string;
  /** The worst of its bad links. */
  worst: Trouble;
  /** How many of its links are bad. */
  links: number;
  sinceMs?: number;
}

export interface PastFault extends Pick<Trouble, "what" | "lossRatio" | "rttUs" | "usualUs"> {
  /** The host that explains all of it. Otherwise it was the link. */
  node?: string;
  /** The worst link. */
  from: string;
  to: string;
  links: number;
  sinceMs: number;
  untilMs: number;
}

export interface KnownTrouble {
  node: string;
  untilMs: number;
  what: Trouble["what"] | "down";
}

export interface VerdictInputs {
  nodes: readonly NodeView[];
  silent: readonly SilentSource[];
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
const DAY_MS = 86_400_000;
/** Faults that follow each other within this time are one. */
const SAME_FAULT_MS = 60_000;
const MOST_PAST = 100;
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
  const own = links.filter(({ a, b }) => present.has(a.name) && present.has(b.name));
  const settled = own.filter(isSettled);
  const troubles = settled.flatMap((link) => troubleOf(link, link.estimateUs, badAfterMs) ?? []).sort(compareTrouble);
  const bad = troubles.filter(({ what, from, to }) => {
    const ends = [from, to].flatMap(({ name }) => {
      const untilMs = knownUntilMs(byName.get(name), nowMs);
      return untilMs === undefined ? [] : [{ node: name, untilMs, what }];
    });
    for (const end of ends) if (!known.has(end.node)) known.set(end.node, end);
    return ends.length === 0;
  });
  const suspects = suspectsOf(bad, settled).map((suspect) => ({
    ...suspect,
    ...recordOf(byName.get(suspect.node)),
  }));
  const waiting = waitingLinks([...present.keys()], own, new Set(settled));
  const past = pastFaults(links, nowMs);
  const state = stateOf({
    "consul-silent": outages.length > 0,
    "hosts-down": missed.length > 0,
    "hosts-bad": suspects.length > 0,
    "links-bad": bad.length > 0,
    "hosts-refused": refused.length > 0,
    "nothing-measured": present.size < 2,
    measuring: waiting.waiting > 0,
    over: (past[0]?.untilMs ?? Number.NEGATIVE_INFINITY) > nowMs - OVER_MS,
  });
  return {
    state,
    isBad: VERDICTS.indexOf(state) < VERDICTS.indexOf("measuring"),
    hosts: present.size + missed.length + nodes.filter(({ name }) => known.get(name)?.what === "down").length,
    reached: [...present.values()].filter(({ alive }) => alive === true).length,
    silent: outages,
    missed,
    suspects,
    bad,
    refused,
    measured: settled.length,
    ...waiting,
    past,
    known: [...known.values()],
    aside,
  };
}

/** What is wrong with a link by the verdict. */
export function badLinks({ bad }: Pick<Verdict, "bad">): (link: Pick<LinkView, "a" | "b">) => Trouble | undefined {
  const troubles = new Map(bad.map((trouble) => [pairOf(trouble), trouble]));
  return ({ a, b }) => troubles.get(pairOf({ from: a, to: b }));
}

/** An agent that only refuses to say its own name still forwards what Consul's servers know. */
export function hidesNodes({ source, reason }: SilentSource, all: readonly SilentSource[]): boolean {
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
  const unsettled = links.filter((link) => !settled.has(link) && (isNew(link.a) || isNew(link.b)));
  const unlinked = hosts.filter((name) => counts.get(name)?.settled === 0 && counts.get(name)?.new === 0);
  const bare = unlinked.length;
  // Each of them with all others, each pair once.
  const toCome = isSmall ? bare * (hosts.length - bare) + (bare * (bare - 1)) / 2 : bare * USUAL_LINKS;
  const readyInMs = unsettled.reduce((longest, link) => Math.max(longest, settlesInMs(link)), 0);
  // One or two probes do not show their pace.
  const isKnown = toCome === 0 && readyInMs > 0 && readyInMs < 60_000;
  return { waiting: unsettled.length + toCome, unlinked, ...(isKnown ? { readyInMs } : {}) };
}

type Pair = Pick<Trouble, "from" | "to">;
/** By host: the others that it has a link with. */
type Neighbours = ReadonlyMap<string, ReadonlySet<string>>;

function suspectsOf(bad: readonly Trouble[], links: readonly LinkView[]): Omit<SuspectHost, keyof HostRecord>[] {
  if (bad.length === 0) return [];
  return suspectNames(bad, neighbours(links.map(({ a, b }) => [a, b]))).flatMap((node) => {
    const own = bad.filter(touches(node));
    const [worst] = own;
    // A link that is bad in another way can be so because of its other end, and for longer.
    const times = own.flatMap(({ what, sinceMs }) => (what === worst?.what ? (sinceMs ?? []) : []));
    return worst === undefined
      ? []
      : [{ node, worst, links: own.length, ...(times.length === 0 ? {} : { sinceMs: Math.min(...times) }) }];
  });
}

function touches(node: string): (pair: Pair) => boolean {
  return ({ from, to }) => from.name === node || to.name === node;
}

/** `all`: of every link that is known. */
function suspectNames(bad: readonly Pair[], all: Neighbours): string[] {
  const ill = neighbours(bad.map(({ from, to }) => [from, to]));
  const suspects: string[] = [];
  // Links with a suspect say nothing of their other ends.
  const linksOf = (name: string): number =>
    (all.get(name)?.size ?? 0) - suspects.filter((suspect) => all.get(name)?.has(suspect)).length;
  let others = sizeOf(all);
  for (;;) {
    const [next] = [...ill]
      .filter(([name, { size }]) => size >= 2 && size * 2 > linksOf(name))
      .sort(([a, x], [b, y]) => y.size - x.size || (a < b ? -1 : 1));
    if (next === undefined) break;
    const [name, peers] = next;
    others -= linksOf(name);
    suspects.push(name);
    ill.delete(name);
    for (const peer of peers) ill.get(peer)?.delete(name);
  }
  return suspects.length * 2 > all.size || sizeOf(ill) * 2 > others ? [] : suspects;
}

function sizeOf(links: Neighbours): number {
  return [...links.values()].reduce((sum, { size }) => sum + size, 0) / 2;
}

function neighbours(pairs: readonly (readonly [LinkNode, LinkNode])[]): Map<string, Set<string>> {
  const found = new Map<string, Set<string>>();
  for (const [a, b] of [...pairs, ...pairs.map(([a, b]) => [b, a] as const)])
    found.set(a.name, (found.get(a.name) ?? new Set()).add(b.name));
  return found;
}

type Ended = Trouble & Required<Pick<LinkFault, "sinceMs" | "untilMs">>;

/** Also of links with hosts that are down now. */
function pastFaults(links: readonly LinkView[], nowMs: number): PastFault[] {
  const ended = links.flatMap(({ a, b, fromA, fromB }) =>
    [fromA, fromB].flatMap((end, i) =>
      (end?.half.faults ?? []).flatMap((fault): Ended[] =>
        fault.untilMs === undefined || fault.untilMs < nowMs - DAY_MS
          ? []
          : [
              {
                lossRatio: 0,
                ...fault,
                untilMs: fault.untilMs,
                ...(i === 0 ? { from: a, to: b } : { from: b, to: a }),
              },
            ],
      ),
    ),
  );
  if (ended.length === 0) return [];
  const all = neighbours(links.map(({ a, b }) => [a, b]));
  const found = inOneGo(ended).flatMap((faults) => {
    let left = faults;
    const ofHosts = suspectNames(faults, all).flatMap((node) => {
      const own = left.filter(touches(node));
      left = left.filter((fault) => !own.includes(fault));
      return inOneGo(own).map((each) => ({ node, ...worstOf(each) }));
    });
    return [...ofHosts, ...[...groupBy(left, pairOf).values()].flatMap(inOneGo).map(worstOf)];
  });
  return found.sort((x, y) => y.untilMs - x.untilMs).slice(0, MOST_PAST);
}

/** Those that overlap or follow each other closely, together. */
function inOneGo(faults: readonly Ended[]): Ended[][] {
  const found: Ended[][] = [];
  let endMs = Number.NEGATIVE_INFINITY;
  for (const fault of [...faults].sort((x, y) => x.sinceMs - y.sinceMs)) {
    if (fault.sinceMs > endMs + SAME_FAULT_MS) found.push([]);
    found.at(-1)?.push(fault);
    endMs = Math.max(endMs, fault.untilMs);
  }
  return found;
}

function worstOf(faults: readonly Ended[]): PastFault {
  const [{ from, to, ...worst }] = [...faults].sort(compareTrouble) as [Ended];
  return {
    ...worst,
    from: from.name,
    to: to.name,
    links: new Set(faults.map(pairOf)).size,
    sinceMs: Math.min(...faults.map(({ sinceMs }) => sinceMs)),
    untilMs: Math.max(...faults.map(({ untilMs }) => untilMs)),
  };
}

function pairOf({ from, to }: Pair): string {
  return [from.name, to.name].sort().join(" ");
}

function groupBy<T>(all: readonly T[], keyOf: (one: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const one of all) groups.set(keyOf(one), [...(groups.get(keyOf(one)) ?? []), one]);
  return groups;
}
